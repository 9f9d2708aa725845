//! `send`: sends one-way messages as fast as their receivers take them, and succeeds only if all are confirmed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use wakeful::internal::Start;
use wakeful::{
    CHECK_INTERVAL, ChannelName, ConnectionId, ConnectionStatus, Delivery, Event, MeshName, RoundTrip,
    SendError, Snapshot,
};

use crate::call::Outcome;
use crate::call::caller::{Caller, Remote};
use crate::call::flags::DialFlags;
use crate::call::records::{Next, PayloadFlags, Records};
use crate::errors::is_temporary;

#[derive(Args)]
#[command(mut_arg("timeout", |flag| flag.help("The longest time without progress, in milliseconds")))]
pub struct Flags {
    /// The name of the channel.
    #[arg(long)]
    channel: ChannelName,
    /// Send to the channel in this mesh.
    #[arg(long)]
    mesh: Option<MeshName>,
    #[command(flatten)]
    payload: PayloadFlags,
    #[command(flatten)]
    dial: DialFlags,
}

/// The messages of one connection.
#[derive(Default)]
struct Account {
    sent: u64,
    /// How many of them the peer has handled or discarded.
    settled: u64,
    discarded: u64,
    is_lost: bool,
    /// For a peer without flow control: how many messages had left before the next probe, and the last round trip.
    before_probe: Option<(u64, Option<RoundTrip>)>,
}

impl Account {
    fn settle(&mut self, delivery: Delivery) {
        self.settled = self.settled.max(self.sent.saturating_sub(delivery.pending));
        self.discarded = delivery.discarded;
    }

    fn follow(&mut self, status: &ConnectionStatus) {
        self.settle(status.delivery);
        if status.has_flow_control {
            return;
        }
        // Such a peer confirms nothing, but it reads a probe only after the messages before it.
        if let Some((count, _)) = self.before_probe.take_if(|(_, trip)| *trip != status.round_trip) {
            self.settled = count;
        }
        if status.flow.queued == 0 && status.asks == 0 {
            self.before_probe = Some((self.sent, status.round_trip));
        }
    }
}

#[derive(Default)]
struct Accounts(BTreeMap<ConnectionId, Account>);

impl Accounts {
    fn on_event(&mut self, event: &Event<'_>) {
        let Event::Lost { peer, .. } = event else { return };
        if let Some(account) = self.0.get_mut(&peer.connection()) {
            peer.delivery().into_iter().for_each(|delivery| account.settle(delivery));
            account.is_lost = true;
        }
    }

    /// Returns how many messages can still be confirmed.
    fn pending(&self) -> u64 {
        self.0.values().filter(|it| !it.is_lost).map(|it| it.sent - it.settled).sum()
    }

    fn handled(&self) -> u64 {
        self.0.values().map(|it| it.settled.saturating_sub(it.discarded)).sum()
    }
}

pub fn run(flags: &Flags) -> Outcome {
    let mut records = Records::open(&flags.payload)?;
    let channel = &flags.channel;
    let remote =
        flags.mesh.as_ref().map_or(Remote::Server(channel), |mesh| Remote::Node(mesh, Some(channel)));
    let (mut caller, mut accounts) = (Caller::dial(remote, &flags.dial)?, Accounts::default());
    deliver(flags, &mut caller, &mut records, &mut accounts).map_err(|error| match records.taken() {
        0 => error,
        sent => format!("{error}; messages sent: {sent}, confirmed: {}", accounts.handled()).into(),
    })
}

fn deliver(
    flags: &Flags,
    caller: &mut Caller<'_>,
    records: &mut Records,
    accounts: &mut Accounts,
) -> Outcome {
    let (mut seen, mut result) = (Snapshot::default(), None);
    let (mut progress, mut since, mut start) = ([0; 3], Instant::now(), Start::default());
    loop {
        let mut refusal = None;
        if result.is_none()
            && !start.holds_back(&caller.engine, caller.route.target()?, Some(flags.dial.timeout()))
        {
            match send(caller, records, accounts) {
                Ok(Stop::Later) => {}
                Ok(Stop::Refused(error)) => refusal = Some(error),
                Ok(Stop::End) => result = Some(Ok(())),
                Err(error) => result = Some(Err(error)),
            }
        }
        caller.engine.snapshot_into(&mut seen);
        for status in &seen.connections {
            accounts.0.entry(status.peer.connection()).and_modify(|account| account.follow(status));
        }
        let pending = accounts.pending();
        let has_lost_messages = accounts.handled() + pending < records.taken();
        if has_lost_messages {
            result.get_or_insert(Ok(()));
        }
        // Other receivers may end while their messages are pending, so the words of the failure wait for them.
        match result.take_if(|_| pending == 0) {
            Some(Ok(())) if has_lost_messages => {
                return Err(caller.explain("a receiver has ended or stopped serving").into());
            }
            Some(result) => return result,
            None => {}
        }

        // The bytes show the progress of one large message.
        let bytes = seen.connections.iter().map(|status| status.flow.queued + status.flow.in_flight).sum();
        let now = [records.taken(), pending, bytes];
        if std::mem::replace(&mut progress, now) != now || pending == 0 && refusal.is_none() {
            (since, caller.look_up_time) = (Instant::now(), Duration::ZERO);
        }
        let awaits_probe = pending > 0 && seen.connections.iter().any(|status| !status.has_flow_control);
        if since.elapsed() + caller.look_up_time
            >= flags.dial.timeout() + CHECK_INTERVAL * awaits_probe.into()
        {
            return Err(match refusal.filter(|_| pending == 0) {
                Some(error) => records.at_next(&caller.explain_refusal("the message was not sent", error)),
                None => caller.explain_time_out("no confirmation within --timeout"),
            }
            .into());
        }
        caller.step(records.awaited().filter(|_| result.is_none()), |event| accounts.on_event(event))?;
    }
}

/// Why no more messages are sent now.
enum Stop {
    Later,
    Refused(SendError),
    End,
}

fn send(caller: &mut Caller<'_>, records: &mut Records, accounts: &mut Accounts) -> Outcome<Stop> {
    let (mut outbox, target) = (caller.engine.outbox(), caller.route.target()?);
    loop {
        let sent = match records.peek()? {
            Next::Record(parts) => outbox.send_with_receipt(target, &parts),
            Next::Later => return Ok(Stop::Later),
            Next::End => return Ok(Stop::End),
        };
        match sent {
            Ok(receipt) => accounts.0.entry(receipt.connection).or_default().sent += 1,
            Err(error) if is_temporary(error) => return Ok(Stop::Refused(error)),
            Err(error) => return Err(records.at_next(&format!("the message was not sent: {error}")).into()),
        }
        records.take();
    }
}
