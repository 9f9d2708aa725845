//! The requests that this host received and has not answered yet. This module knows the connection and the
//! number to answer with, but not the content of a request.

use super::Full;
use super::deadlines::{Asked, Streaming};
use super::pending::{Pending, Quota};
use crate::collections::slots::{EngineNumber, Key};
use crate::error::SendError;

/// The right to answer one request. The host gets the token with the request, and can use it once, on the
/// engine that made it.
///
/// [`Outbox::reply`](crate::Outbox::reply) and [`Outbox::decline`](crate::Outbox::decline) consume the token.
/// If they fail, their error returns it. After `WouldBlock` the host can try again.
///
/// The token ends with the connection of its request. A reply never goes to another connection or another process
/// ([contract §6](crate::manual::contract#6-loss-and-reconnect)).
///
/// If the host drops a claimed token unused, the caller gets no answer before its own time-out. The request
/// also keeps its place until its connection ends. So give an unwanted token to
/// [`Outbox::forget`](crate::Outbox::forget).
#[derive(Debug, PartialEq, Eq, Hash)]
#[must_use = "a dropped token leaves its request pending until the connection ends: reply, decline, or forget it"]
pub struct ReplyToken {
    key: Key,
    engine: EngineNumber,
    /// Whether the request reaches no handler once its caller is gone. The engine knows nothing else of it then.
    pub(crate) skips_expired: bool,
    /// Whether its server has any rule that could decline it for its wait.
    pub(crate) has_rules: bool,
}

impl ReplyToken {
    /// Returns the name of its request in [`Event::GivenUp`](crate::Event::GivenUp) and [`Event::Writable`](crate::Event::Writable).
    pub const fn id(&self) -> ReplyId {
        ReplyId { key: self.key, engine: self.engine }
    }
}

/// Names a request that this host has received. Unlike its [`ReplyToken`], it can be copied, and gives no right to answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyId {
    key: Key,
    engine: EngineNumber,
}

impl ReplyId {
    /// Returns a number that no other open request of its table has.
    pub(crate) const fn number(self) -> u64 {
        self.key.to_u64()
    }
}

/// Why an answer was not sent, with the unchanged right to answer. The engine has changed nothing.
///
/// | `error` | what to do with `token` |
/// |---|---|
/// | `WouldBlock` | keep the token and the parts, and try again at [`Event::Writable`](crate::Event::Writable); an [`Unclaimed`](crate::Unclaimed) must be claimed to be kept |
/// | `RouteNotConnected` | drop it: the caller no longer waits |
/// | `RequestGone` | if another engine made the token, use it there; otherwise drop it: the caller no longer waits |
/// | `TooLarge`, `TooManyParts`, `OutOfMemory` | send another answer, decline, or give it to [`Outbox::forget`](crate::Outbox::forget) |
///
/// An answer from within the request's own handler meets `WouldBlock` only if the caller is a peer without flow
/// control. If an [`Unclaimed`](crate::Unclaimed) is dropped, the engine tries once to decline its request. If a
/// [`ReplyToken`] is dropped, its request keeps its place.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct ReplyError<T = ReplyToken> {
    /// Why the answer was not sent.
    pub error: SendError,
    /// The right to answer.
    pub token: T,
}

/// The requests that wait for the host's answer.
#[derive(Debug)]
pub(crate) struct Replies {
    /// The correlations that the callers sent. Only the callers know their meaning.
    pending: Pending<(u64, Option<Asked>)>,
    engine: EngineNumber,
    /// The request that the host is handling now.
    in_handler: Option<Key>,
}

impl Replies {
    /// Allows `most` unanswered requests at a time. [`Quota::ThirdOfFree`] limits how many places one
    /// connection can take.
    pub(crate) const fn new(most: u32, engine: EngineNumber) -> Self {
        Self { pending: Pending::new(most, Quota::ThirdOfFree), engine, in_handler: None }
    }

    pub(crate) fn reserve(&mut self, requests: usize, owners: usize) {
        self.pending.reserve(requests, owners);
    }

    /// Adds a request from connection `owner`.
    pub(crate) fn open(&mut self, owner: u32, correlation: u64) -> Result<ReplyToken, Full> {
        self.open_as(owner, correlation, None)
    }

    /// Adds a request from connection `owner`, and notes how it arrived.
    #[inline]
    pub(crate) fn open_as(
        &mut self,
        owner: u32,
        correlation: u64,
        asked: Option<Asked>,
    ) -> Result<ReplyToken, Full> {
        let key = self.pending.add(owner, (correlation, asked))?;
        Ok(ReplyToken { key, engine: self.engine, skips_expired: false, has_rules: false })
    }

    /// Returns the connection and the correlation to answer. The token stays usable.
    #[inline]
    pub(crate) fn peek(&self, token: &ReplyToken) -> Option<(u32, u64)> {
        let key = self.own(token)?;
        self.pending.get(key).map(|(owner, &(correlation, _))| (owner, correlation))
    }

    /// Returns the connection of an open request, and how the request arrived.
    pub(crate) fn asked(&self, token: &ReplyToken) -> Option<(u32, Asked)> {
        self.pending.get(self.own(token)?).and_then(|(owner, (_, asked))| Some((owner, (*asked)?)))
    }

    /// Returns the connection, the correlation and the record's number of an open request whose reply is streamed.
    #[inline]
    pub(crate) fn stream(&self, token: &ReplyToken) -> Option<(u32, u64, u64)> {
        let (owner, (correlation, asked)) = self.pending.get(self.own(token)?)?;
        asked.as_ref().filter(|it| it.stream != Streaming::No).map(|it| (owner, *correlation, it.record))
    }

    fn change(&mut self, token: &ReplyToken, change: impl FnOnce(&mut Asked)) {
        if let Some((_, Some(asked))) = self.own(token).and_then(|key| self.pending.get_mut(key)) {
            change(asked);
        }
    }

    /// Notes that an open request [has waited](Asked::has_waited).
    pub(crate) fn note_wait(&mut self, token: &ReplyToken) {
        self.change(token, |asked| asked.has_waited = true);
    }

    pub(crate) fn note_stream(&mut self, token: &ReplyToken) {
        self.change(token, |asked| asked.stream = Streaming::Wanted);
    }

    /// Notes that an answer has begun. The caller may now give up for any reason, so that is no sign of overload.
    pub(crate) fn note_first_piece(&mut self, token: &ReplyToken) {
        self.change(token, |asked| (asked.stream, asked.has_waited) = (Streaming::Begun, false));
    }

    pub(crate) fn oldest(&self, owner: u32) -> Option<Asked> {
        self.pending.of(owner).next()?.1
    }

    /// Returns the numbers of the open requests of a connection among its records, ascending.
    pub(crate) fn records_of(&self, owner: u32) -> impl Iterator<Item = u64> {
        self.pending.of(owner).filter_map(|(_, asked)| Some((*asked)?.record))
    }

    pub(crate) fn count(&self, owner: u32) -> usize {
        self.pending.count(owner) as usize
    }

    /// Returns the connection of each open request.
    pub(crate) fn owners(&self) -> impl Iterator<Item = u32> {
        self.pending.owners()
    }

    /// Notes which request the host is handling, if any.
    #[inline]
    pub(crate) fn set_in_handler(&mut self, token: Option<&ReplyToken>) {
        self.in_handler = token.map(|token| token.key);
    }

    pub(crate) fn is_in_handler(&self, token: &ReplyToken) -> bool {
        self.in_handler == Some(token.key)
    }

    /// Returns whether a token was made here.
    #[inline]
    pub(crate) fn has_issued(&self, token: &ReplyToken) -> bool {
        self.own(token).is_some()
    }

    /// Returns the connection and the correlation, as `peek` does, and frees the request's place. For a
    /// reply, call this after the transport has accepted it.
    #[inline]
    pub(crate) fn take(&mut self, token: &ReplyToken) -> Option<(u32, u64)> {
        self.take_asked(token).map(|(owner, correlation, _)| (owner, correlation))
    }

    /// Does the same, and also returns how the request arrived.
    #[inline(always)]
    pub(crate) fn take_asked(&mut self, token: &ReplyToken) -> Option<(u32, u64, Option<Asked>)> {
        self.pending.remove(self.own(token)?).map(|(owner, (correlation, asked))| (owner, correlation, asked))
    }

    /// Returns the key of a token, if this engine made the token.
    #[inline]
    fn own(&self, token: &ReplyToken) -> Option<Key> {
        (token.engine == self.engine).then_some(token.key)
    }

    /// Ends all tokens of a connection that has ended. Another connection can use the number `owner`
    /// afterwards.
    pub(crate) fn forget(&mut self, owner: u32) {
        while self.pending.pop(owner).is_some() {}
    }

    /// Ends at most so many of them. Returns the last of those that [has waited](Asked::has_waited).
    pub(crate) fn forget_some(&mut self, owner: u32, most: usize) -> Option<Asked> {
        let forgotten = std::iter::from_fn(|| self.pending.pop(owner)).take(most);
        forgotten.filter_map(|(_, (_, asked))| asked).filter(|asked| asked.has_waited).last()
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether a request of this connection is pending.
    pub(crate) fn has_any(&self, owner: u32) -> bool {
        self.pending.count(owner) > 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_token_is_usable_once() {
        let mut replies = Replies::new(100, EngineNumber::next());
        let token = replies.open(3, 77).unwrap();
        assert_eq!(replies.peek(&token), Some((3, 77)));
        assert_eq!(replies.peek(&token), Some((3, 77)), "a refused reply leaves the token usable");
        assert_eq!(replies.take(&token), Some((3, 77)));
        assert_eq!((replies.take(&token), replies.peek(&token)), (None, None));
        let next = replies.open(3, 77).unwrap();
        assert_ne!(next, token);
        assert_eq!(replies.take(&token), None);
    }

    #[test]
    fn a_greedy_caller_gets_a_quarter_of_the_free_places() {
        let mut replies = Replies::new(65_536, EngineNumber::next());
        let fill = |replies: &mut Replies, owner| {
            (0..65_536).map(|number| replies.open(owner, number)).take_while(Result::is_ok).count()
        };
        let mut left = 65_536;
        for owner in 0..20 {
            let got = fill(&mut replies, owner);
            assert!(got.abs_diff(left / 4) <= 1, "{owner} got {got} of {left}");
            left -= got;
        }
        assert!(left > 200, "{left} places are left for the next caller");
        assert!(replies.open(0, 1).is_err(), "a caller above its share gets no place");
    }

    #[test]
    fn a_freed_place_can_be_taken_again() {
        let mut replies = Replies::new(3, EngineNumber::next());
        let [first, second, _] = [0, 1, 2].map(|owner| replies.open(owner, 1).unwrap());
        assert_eq!(replies.open(3, 1), Err(Full { most: 3 }));
        assert_eq!(replies.take(&first), Some((0, 1)));
        assert_eq!(replies.open(1, 2), Err(Full { most: 1 }), "this connection has its one place");
        assert!(replies.open(3, 1).is_ok());
        assert_eq!(replies.take(&second), Some((1, 1)));
    }

    #[test]
    fn a_token_ends_with_its_connection() {
        let mut replies = Replies::new(100, EngineNumber::next());
        let [lost, kept] = [1, 2].map(|owner| replies.open(owner, 9).unwrap());
        replies.forget(1);
        replies.forget(7);
        let successor = replies.open(1, 9).unwrap();
        assert_eq!(replies.take(&lost), None);
        assert_eq!((replies.take(&kept), replies.take(&successor)), (Some((2, 9)), Some((1, 9))));
    }

    #[test]
    fn a_token_of_another_engine_answers_nothing() {
        let mut engines = [(); 2].map(|()| Replies::new(100, EngineNumber::next()));
        let [token, _] = engines.each_mut().map(|replies| replies.open(3, 77).unwrap());
        assert_eq!((engines[1].peek(&token), engines[1].take(&token)), (None, None));
        assert_eq!(engines[0].take(&token), Some((3, 77)));
    }

    proptest! {
        /// Each step opens a request, uses a token from any earlier step, or ends a connection.
        #[test]
        fn each_token_answers_its_own_request_at_most_once(
            steps in prop::collection::vec((0..4_u8, 0..4_u32, any::<prop::sample::Index>()), 0..200),
        ) {
            let mut replies = Replies::new(20, EngineNumber::next());
            let mut given: Vec<(ReplyToken, Option<(u32, u64)>)> = Vec::new();
            for (number, (step, owner, which)) in (1..).zip(steps) {
                let of_owner = given.iter().filter(|(_, open)| open.is_some_and(|open| open.0 == owner)).count();
                match step {
                    0 | 1 => match replies.open(owner, number) {
                        Ok(token) => {
                            let free_before = 21 - replies.len();
                            prop_assert!(of_owner < (free_before / 3).max(1) && replies.len() <= 20);
                            given.push((token, Some((owner, number))));
                        }
                        Err(full) => prop_assert!(replies.len() == 20 || of_owner >= full.most as usize),
                    },
                    2 if !given.is_empty() => {
                        let (token, open) = which.get_mut(&mut given);
                        prop_assert_eq!(replies.peek(token), *open);
                        prop_assert_eq!(replies.take(token), open.take());
                    }
                    _ => {
                        replies.forget(owner);
                        for (_, open) in &mut given {
                            *open = open.filter(|open| open.0 != owner);
                        }
                    }
                }
                replies.pending.verify();
                prop_assert_eq!(replies.len(), given.iter().filter(|(_, open)| open.is_some()).count());
            }
        }
    }
}
