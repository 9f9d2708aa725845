//! The requests in the inbox. They leave by turns of their callers, so that a flood cannot starve a quiet caller.
//!
//! While a peer or a session has requests here, its further events wait behind them in its *flow*. All other events wait in one line, and
//! each has a number. An event in a flow notes its place in that line, and leaves only after the earlier events of the line. So the events of
//! one sender always leave in order, and hold up no other sender's.

use std::time::Instant;

use wakeful as w;
use wakeful::internal::{CHECK_INTERVAL, FairQueue, Flow, Source, needs_checks};

use super::{Addressee, Inbox, Item, Kind};
use crate::clock::now;

struct Waiting {
    /// `None` only while it is checked.
    item: Option<Item>,
    kind: Kind,
    bytes: usize,
    /// The number of the first event of the line that has come after it.
    place: u64,
}

/// Whom an event is from, or about.
#[derive(Clone, Copy)]
pub(super) enum Sender<'a> {
    /// Its RID stands for it, so that the order holds across a reconnect.
    Peer(&'a w::Peer),
    Session(w::SessionId),
}

#[derive(Default)]
pub(super) struct Requests {
    flows: FairQueue<Waiting>,
    /// When they are checked next.
    check_at: Option<Instant>,
}

impl Requests {
    /// Returns how many events can leave now.
    #[inline]
    pub(super) fn available(&self) -> usize {
        self.flows.available()
    }

    pub(super) fn unpark(&mut self) {
        self.flows.unpark();
    }

    fn flow_of(&self, sender: Sender<'_>) -> Flow {
        match sender {
            Sender::Peer(peer) => self.flows.flow(peer.rid().as_bytes()),
            Sender::Session(id) => self.flows.flow(&id),
        }
    }
}

impl Inbox {
    /// Adds an event of a sender.
    #[inline]
    pub(super) fn push_from(&mut self, sender: Sender<'_>, item: Item, kind: Kind, bytes: usize) {
        let token = item.token();
        let flow =
            (token.is_some() || !self.requests.flows.is_empty()).then(|| self.requests.flow_of(sender));
        let Some(flow) = flow.filter(|flow| token.is_some() || self.requests.flows.first_of(*flow).is_some())
        else {
            return self.push(item, kind, bytes);
        };
        if self.requests.check_at.is_none() && token.is_some_and(needs_checks) {
            self.requests.check_at = Some(now() + CHECK_INTERVAL);
        }
        self.load(kind, bytes);
        self.requests.flows.push(flow, Waiting { item: Some(item), kind, bytes, place: self.next_number() });
    }

    /// Passes over the callers that have no room for their last answer.
    #[inline]
    pub(super) fn park_held(&mut self) {
        if !self.unsent.is_empty() {
            let is_held = |caller| self.unsent.holds(caller);
            self.requests.flows.park_while(|it| it.item.as_ref().and_then(Item::caller).is_some_and(is_held));
        }
    }

    /// Returns whether the flow whose turn it is goes before the first event of the line.
    #[inline]
    pub(super) fn is_flow_next(&mut self) -> bool {
        let is_older = |inbox: &Self| inbox.requests.flows.peek().is_some_and(|it| it.place <= inbox.popped);
        // `Drained` must follow all events of its registration.
        if matches!(self.items.front(), Some((Item::Notice(notice), ..)) if notice.0 == "Drained") {
            for _ in 0..self.requests.flows.turns() {
                if is_older(self) {
                    break;
                }
                self.requests.flows.skip_turn();
            }
        }
        is_older(self)
    }

    /// Removes the first event of the flow whose turn it is.
    #[inline]
    pub(super) fn pop_from_flow(&mut self) -> Option<Item> {
        let Waiting { item, kind, bytes, .. } = self.requests.flows.pop()?;
        self.unload(kind, bytes);
        item
    }

    /// Returns when the requests need a check.
    #[inline]
    pub(crate) fn check_at(&self) -> Option<Instant> {
        self.requests.check_at.filter(|_| !self.requests.flows.is_empty())
    }

    /// Lets the engine decline the requests that have waited too long, so that their callers can go elsewhere.
    pub(super) fn check_requests(&mut self, engine: &mut w::Engine) {
        let mut goes_on = false;
        self.retain_requests(|token, _| {
            engine.check_request(token).inspect(|token| goes_on |= needs_checks(token))
        });
        self.requests.check_at = goes_on.then(|| now() + CHECK_INTERVAL);
    }

    /// Passes the token of each waiting request through `check`, with its channel or mesh. Forgets those that do not come back.
    pub(crate) fn retain_requests(
        &mut self,
        mut check: impl FnMut(w::ReplyToken, Addressee<'_>) -> Option<w::ReplyToken>,
    ) {
        let mut flows = std::mem::take(&mut self.requests.flows);
        flows.retain(|Waiting { item, kind, bytes, .. }| {
            *item = item.take().and_then(|item| item.with_token(&mut check));
            if item.is_none() {
                self.unload(*kind, *bytes);
            }
            item.is_some()
        });
        self.requests.flows = flows;
    }

    /// Declines the waiting requests for which `is_chosen`, because the engine or a registration ends.
    pub(crate) fn decline_requests(
        &mut self,
        engine: &mut w::Engine,
        is_chosen: impl Fn(Addressee<'_>) -> bool,
    ) {
        let mut chosen = Vec::new();
        self.retain_requests(|token, addressee| {
            if !is_chosen(addressee) {
                return Some(token);
            }
            chosen.push(token);
            None
        });
        for token in chosen {
            self.decline(engine, token, w::DeclineReason::ShuttingDown);
        }
    }
}

impl Item {
    #[inline]
    fn token(&self) -> Option<&w::ReplyToken> {
        if let Self::Request(.., token) | Self::SessionRequest(.., token) = self { Some(token) } else { None }
    }

    fn caller(&self) -> Option<Source> {
        match self {
            Self::Request(origin, ..) => Some(Source::Connection(origin.peer.connection())),
            Self::SessionRequest(session, ..) => Some(Source::Session(session.id())),
            _ => None,
        }
    }

    /// Passes the token of a request through `check`.
    #[inline]
    pub(super) fn with_token(
        self,
        check: impl FnOnce(w::ReplyToken, Addressee<'_>) -> Option<w::ReplyToken>,
    ) -> Option<Self> {
        Some(match self {
            Self::Request(origin, copied, token) => {
                let token = check(token, Addressee::Topology(origin.peer.topology()))?;
                Self::Request(origin, copied, token)
            }
            Self::SessionRequest(session, packet, token) => {
                let to =
                    Addressee::Sessions { channel: session.channel(), is_listener: !session.is_dialled() };
                let token = check(token, to)?;
                Self::SessionRequest(session, packet, token)
            }
            other => other,
        })
    }
}
