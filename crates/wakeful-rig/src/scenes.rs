//! What the manual promises on a real network. Each scene panics, or returns what it has seen.

use std::time::{Duration, Instant};

use wakeful::EngineBuilder;
use wakeful::Transport::{self, Direct, Libzmq};
use wakeful::internal::OfferFlowControl;

use crate::hosts::{COMPLETION_PORT, Host, PORT};
use crate::measures::{Stack, long_path, on};
use crate::plain::{Tcp, Zmq};
use crate::router::Path;
use crate::stage::{DIALLER, LISTENER, Load, SPARE, Stage, ms, s};

/// A name, the transports to play it on, and the play.
type Scene = (&'static str, &'static [Transport], fn(EngineBuilder) -> String);

const BOTH: &[Transport] = &[Direct, Libzmq];

pub const ALL: &[Scene] = &[
    ("a NAT forgets no lane of a quiet mesh", BOTH, |it| quiet_behind_nat(&it, &it)),
    ("a NAT forgets no lane without flow control", &[Libzmq], |it| {
        quiet_behind_nat(&it, &it.clone().flow_control(false))
    }),
    ("a cut completion lane is noticed", BOTH, |it| cut_lane(&it)),
    ("a mesh connects the other way past a blocked port", BOTH, other_way),
    ("a large reply crosses a link that has become slow", BOTH, |it| slow_reply(&it)),
    ("an outage of 7.5 s loses nobody", &[Direct], |it| survived(&Stack::Channel(it), ms(0), ms(7_500))),
    ("an outage of 7.5 s at 110 ms loses nobody", &[Direct], |it| {
        survived(&Stack::Channel(it), ms(110), ms(7_500))
    }),
    ("outages in a row lose nobody", &[Direct], outages_in_a_row),
    ("an outage of 4.5 s needs no cap", &[Libzmq], |it| survived(&Stack::Channel(it), ms(100), ms(4_500))),
    ("an outage of 1.5 s loses no session", &[Direct], |it| {
        survived(&Stack::Session(it, 5), ms(100), ms(1_500))
    }),
    ("an outage of 8 s loses peers without the cap", &[Direct], uncapped),
    ("the system's own cap is restored after an outage", &[Direct], system_cap),
    ("a session outlasts 40 s without an address under the system's cap", &[Direct], without_address),
    ("an outage of 40 s fits a heartbeat of 60 s", &[Direct], |it| {
        survived(&Stack::Session(it, 60), ms(0), s(40))
    }),
    ("an outage of 40 s leaves a plain SUB connected", &[Direct], |it| plain_subscriber(&it)),
    ("an unanswered dial times out", BOTH, |it| unanswered_dial(&it)),
    ("SYNs pause for little more than the retry wait", BOTH, syn_pauses),
    ("traffic resumes after a minute", BOTH, |it| resumed(it, s(5))),
    ("traffic resumes sooner with shorter waits", BOTH, |it| resumed(it, s(1))),
    ("an upload at 400 ms uses its window", BOTH, |it| uses_window(it, ms(400))),
    ("an upload at 600 ms uses its window", BOTH, |it| uses_window(it, ms(600))),
    ("an upload with a large window keeps up with TCP", BOTH, keeps_up),
    ("an upload survives a slow link with loss", BOTH, slow_and_lossy),
    ("a round trip of 3 s loses nobody", &[Direct], very_long),
    ("a dial succeeds at a round trip of 5.3 s", BOTH, |it| bloated(&it)),
    ("a shrunk window outlasts an outage", &[Direct], |it| shrunk_windows(&it)),
    ("one source port serves several servers", &[Direct], few_ports),
    ("a publisher's address moves", &[Direct], |it| publisher_moves(&it)),
    ("a subscriber's address changes", &[Direct], |it| subscriber_moves(&it)),
    ("a subscriber that does not read stays", &[Direct], |it| subscriber_stands_still(&it)),
    ("a subscriber that stood still gets the last records", &[Direct], |it| last_records(&it)),
    ("gaps report what a slow link with an outage costs a feed", &[Direct], |it| overflowing_feed(&it)),
    ("packets have the chosen source and class", &[Direct], source_and_class),
];

/// Returns a mesh pair that has carried a request, and its caller.
fn mesh(path: Path, serving: &EngineBuilder, calling: &EngineBuilder) -> (Stage, usize) {
    let mut stage = Stage::new(path);
    stage.listen(Load::Quiet, || Host::serving_node(serving));
    let caller = stage.dial(Load::Steady, || Host::calling_node(calling));
    stage.until("a reply", s(10), |stage| stage.players[caller].diary.replies > 0);
    stage.players[caller].load = Load::Quiet;
    (stage, caller)
}

fn quiet_behind_nat(serving: &EngineBuilder, calling: &EngineBuilder) -> String {
    let (mut stage, caller) = mesh(Path { forgets_after: Some(s(10)), ..Path::default() }, serving, calling);
    stage.play(s(60));
    stage.players[caller].load = Load::Steady;
    stage.until("100 replies", s(20), |stage| stage.players[caller].diary.replies >= 100);
    assert_eq!((stage.players[caller].diary.failed_requests, stage.losses()), (0, vec![]));
    "no request failed".into()
}

fn cut_lane(builder: &EngineBuilder) -> String {
    let (mut stage, _) = mesh(Path::default(), builder, builder);
    stage.play(s(6));
    stage.router.state().path.cut_port = Some(COMPLETION_PORT);
    let took = stage.until("the loss at both ends", s(15), |stage| stage.losses().len() == 2);
    assert!(stage.losses().contains(&"Silence(NoCompletionLane)"), "{:?}", stage.losses());
    format!("after {took:.1?}")
}

/// The dial of the lower RID wins, but cannot open its completion lane. Its back-off must give the other node a turn.
fn other_way(builder: EngineBuilder) -> String {
    let builder = builder.retry_wait_max(s(1));
    let blocked = COMPLETION_PORT + 1;
    let mut stage = Stage::new(Path { round_trip: ms(20), cut_port: Some(blocked), ..Path::default() });
    stage.listen(Load::Quiet, || Host::mutual_node(&builder, LISTENER, COMPLETION_PORT, DIALLER));
    let caller = stage.dial(Load::Steady, || Host::mutual_node(&builder, DIALLER, blocked, LISTENER));
    let took = stage.until("a reply", s(60), |stage| stage.players[caller].diary.replies > 0);
    format!("after {took:.1?}")
}

fn slow_reply(builder: &EngineBuilder) -> String {
    let mut stage = Stage::new(long_path(ms(40)));
    stage.listen(Load::Quiet, || Host::serving_node(builder).with_replies_of(400_000));
    let caller = stage.dial(Load::Quiet, || Host::calling_node(builder).with_patience(s(60)));
    stage.play(s(2));
    let call = |stage: &mut Stage| {
        let before = stage.players[caller].diary.replies;
        stage.players[caller].load = Load::Steady;
        stage.play(s(0));
        stage.players[caller].load = Load::Quiet;
        stage.until("the reply", s(40), |stage| stage.players[caller].diary.replies > before)
    };
    for _ in 0..6 {
        call(&mut stage);
    }
    stage.router.state().path.bytes_per_second = Some(20_000);
    format!("after {:.1?}", call(&mut stage))
}

fn survived(stack: &Stack, round_trip: Duration, outage: Duration) -> String {
    let (losses, recovery) = stack.outage(round_trip, outage);
    assert_eq!(losses, 0, "losses");
    format!("traffic {recovery:.1?} later")
}

fn outages_in_a_row(builder: EngineBuilder) -> String {
    let (mut stage, stack) =
        (Stage::new(Path { round_trip: ms(110), ..Path::default() }), Stack::Channel(builder));
    let receivers = [(); 20].map(|()| {
        stage.play(ms(230));
        stack.start(&mut stage, Load::Steady)
    });
    stage.until_traffic(&receivers, s(10));
    for calm in [2, 18, 18, 18] {
        stage.play(s(calm));
        stage.outage(ms(7_500));
    }
    stage.until_traffic(&receivers, s(5));
    assert_eq!(stage.losses(), [""; 0]);
    "four of 7.5 s".into()
}

fn uncapped(builder: EngineBuilder) -> String {
    let (losses, _) = Stack::Channel(builder.cap_retransmission(false)).outage(ms(0), s(8));
    assert_ne!(losses, 0, "losses");
    format!("{losses} of 20 ends")
}

fn system_cap(builder: EngineBuilder) -> String {
    let stack = Stack::Channel(builder);
    for system in [1_000, 2_000, 30_000] {
        let mut stage = Stage::new(Path::default());
        stage.dialler.enter();
        std::fs::write("/proc/sys/net/ipv4/tcp_rto_max_ms", system.to_string()).unwrap();
        let receiver = stack.start(&mut stage, Load::Steady);
        stage.until_traffic(&[receiver], s(10));
        stage.router.fail_for(s(5));
        stage.play(s(4));
        assert_eq!(stage.dialler.retransmission_limits(), [2_000], "in the outage");
        stage.play(s(8));
        assert_eq!((stage.dialler.retransmission_limits(), stage.losses()), (vec![system], vec![]));
    }
    "of 1 s, 2 s and 30 s".into()
}

fn without_address(builder: EngineBuilder) -> String {
    let mut stage = Stage::new(Path::default());
    stage.dialler.enter();
    std::fs::write("/proc/sys/net/ipv4/tcp_rto_max_ms", "2000").unwrap();
    let receiver = Stack::Session(builder, 60).start(&mut stage, Load::Steady);
    stage.until_traffic(&[receiver], s(10));
    // TCP counts its retries only while nothing is in flight.
    let loads: Vec<_> =
        stage.players.iter_mut().map(|it| std::mem::replace(&mut it.load, Load::Quiet)).collect();
    stage.play(ms(500));
    stage.dialler.remove_address(DIALLER);
    stage.players.iter_mut().zip(loads).for_each(|(player, load)| player.load = load);
    stage.play(s(40));
    stage.dialler.add_address(DIALLER);
    let took = stage.until_traffic(&[receiver], s(15));
    stage.play(s(5));
    assert_eq!((stage.dialler.retransmission_limits(), stage.losses()), (vec![2_000], vec![]));
    format!("traffic {took:.1?} later")
}

fn plain_subscriber(builder: &EngineBuilder) -> String {
    let mut stage = Stage::new(Path::default());
    stage.listen(Load::Steady, || Host::publisher(builder));
    let subscriber = stage.dial(Load::Quiet, || Zmq::dial(zmq::SUB, PORT));
    stage.until_traffic(&[subscriber], s(10));
    stage.outage(s(40));
    format!("traffic {:.1?} later", stage.until_traffic(&[subscriber], s(45)))
}

fn unanswered_dial(builder: &EngineBuilder) -> String {
    let mut stage = Stage::new(Path { cut_port: Some(PORT), ..Path::default() });
    let client = stage.dial(Load::Quiet, || Host::client(builder, PORT));
    let took = stage.until("a failure", s(10), |stage| !stage.players[client].diary.failed_dials.is_empty());
    assert_eq!(stage.players[client].diary.failed_dials, [wakeful::Failure::TimedOut]);
    format!("after {took:.1?}")
}

/// The longest pause between two SYNs is the longest time that a client can take to notice the end of an outage.
/// The bound needs Linux 6.5 or later.
fn syn_pauses(builder: EngineBuilder) -> String {
    let wait = s(1);
    let mut stage = Stage::new(Path { cut_port: Some(PORT), ..Path::default() });
    let builder = builder.retry_wait_max(wait);
    stage.dial(Load::Quiet, || Host::client(&builder, PORT));
    stage.play(s(70));
    let mut times = stage.router.state().syns.clone();
    times.push(Instant::now());
    let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
    // The manual allows a second beyond the wait, and the handshake needs a part of that.
    assert!(longest <= wait + ms(700), "{longest:?}");
    format!("{longest:.2?}")
}

fn resumed(builder: EngineBuilder, wait: Duration) -> String {
    let (_, recovery) = Stack::Channel(builder.retry_wait_max(wait)).outage(ms(0), s(60));
    assert!(recovery <= wait + s(1), "{recovery:?}");
    format!("{recovery:.1?} later")
}

fn uses_window(builder: EngineBuilder, round_trip: Duration) -> String {
    let most = f64::from(896 << 10) / 1e6 / round_trip.as_secs_f64();
    reaches(Stack::Channel(builder).rate(long_path(round_trip)), most)
}

fn keeps_up(builder: EngineBuilder) -> String {
    let path = long_path(ms(400));
    reaches(Stack::Channel(builder.window_bytes_max(16 << 20)).rate(path), Stack::Tcp.rate(path))
}

fn reaches(rate: f64, most: f64) -> String {
    let seen = format!("{rate:.2} of {most:.2} MB/s");
    assert!(rate >= 0.8 * most, "{seen}");
    seen
}

fn slow_and_lossy(builder: EngineBuilder) -> String {
    let path =
        Path { round_trip: ms(200), bytes_per_second: Some(200_000), lost_percent: 1, ..Path::default() };
    let rate = Stack::Channel(builder).rate(path);
    assert!(rate > 0.0);
    format!("{rate:.2} MB/s")
}

fn very_long(builder: EngineBuilder) -> String {
    let mut stage = Stage::new(Path { round_trip: s(3), ..Path::default() });
    let server = Stack::Channel(builder).start(&mut stage, Load::Steady);
    let took = stage.until_traffic(&[server], s(20));
    stage.play(s(55));
    assert_eq!(stage.losses(), [""; 0]);
    format!("connected in {took:.1?}")
}

/// The server is always direct, because a libzmq listener's handshake takes too many round trips for this path.
fn bloated(builder: &EngineBuilder) -> String {
    let mut stage = Stage::new(Path { round_trip: ms(5_300), ..Path::default() });
    let server = stage.listen(Load::Quiet, || Host::server(&on(Direct), PORT));
    stage.dial(Load::Steady, || Host::client(builder, PORT));
    format!("traffic after {:.1?}", stage.until_traffic(&[server], s(35)))
}

/// A reader that shrinks its buffer takes back a part of its window, so the sender has packets in flight to a closed window.
/// A first, short outage makes TCP count them as unanswered. Without a cap, the next retransmission may take as long again as all
/// before it. The readers answer no ping, so the sessions' limit must cover that.
fn shrunk_windows(builder: &EngineBuilder) -> String {
    let mut stage = Stage::new(Path::default());
    let mut sockets = Vec::new();
    let readers: Vec<_> = (PORT..PORT + 10)
        .map(|port| {
            stage.listen(Load::Steady, || Host::session_listener(builder, port, 45));
            stage.dial(Load::Frozen, || {
                let reader = Tcp::dial(port);
                sockets.push(reader.socket());
                reader
            })
        })
        .collect();
    stage.play(s(3));
    // TCP would reset its count if a delayed ACK came after the outage.
    std::thread::sleep(ms(300));
    for socket in &sockets {
        socket.set_recv_buffer_size(1_024).unwrap();
    }
    stage.outage(ms(800));
    stage.play(s(5));
    stage.outage(s(19));
    for reader in &readers {
        stage.players[*reader].load = Load::Quiet;
    }
    stage.play(ms(100));
    assert_eq!(stage.losses(), [""; 0]);
    let took = stage.until_traffic(&readers, s(16));
    assert_eq!(stage.losses(), [""; 0]);
    format!("traffic {took:.1?} later")
}

fn few_ports(builder: EngineBuilder) -> String {
    let mut stage = Stage::new(Path::default());
    stage.dialler.enter();
    std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40009").unwrap();
    let stack = Stack::Channel(builder.source_address(DIALLER.into()));
    let servers = [(); 15].map(|()| stack.start(&mut stage, Load::Steady));
    stage.until_traffic(&servers, s(10));
    "15 servers from 10 ports".into()
}

/// Returns a channel that has carried a record, its publisher and its subscriber.
fn fanout(builder: &EngineBuilder) -> (Stage, usize, usize) {
    let mut stage = Stage::new(Path::default());
    stage.listener.enter();
    // One step of a flood then fits the publisher's socket, but not the subscriber's.
    std::fs::write("/proc/sys/net/ipv4/tcp_wmem", "4096 4194304 4194304").unwrap();
    let publisher = stage.listen(Load::Steady, || Host::publisher(builder));
    let subscriber = stage.dial(Load::Quiet, || Host::subscriber(builder));
    stage.until_traffic(&[subscriber], s(10));
    stage.play(s(6));
    (stage, publisher, subscriber)
}

fn publisher_moves(builder: &EngineBuilder) -> String {
    let (mut stage, _, subscriber) = fanout(builder);
    let began = stage.router.fail_for(s(1)) - s(1);
    stage.listener = stage.router.machine(LISTENER);
    stage.listen(Load::Steady, || Host::publisher(builder));
    stage.play(ms(500));
    stage.until_traffic(&[subscriber], s(3).saturating_sub(began.elapsed()));
    format!("deaf for {:.1?}", began.elapsed())
}

fn subscriber_moves(builder: &EngineBuilder) -> String {
    let (mut stage, _, subscriber) = fanout(builder);
    stage.router.assign(SPARE, &stage.dialler);
    stage.dialler.remove_address(DIALLER);
    stage.play(s(1));
    format!("back after {:.1?}", s(1) + stage.until_traffic(&[subscriber], s(44)))
}

fn subscriber_stands_still(builder: &EngineBuilder) -> String {
    let (mut stage, publisher, subscriber) = fanout(builder);
    for (publishing, subscribing, time) in [
        (Load::Flood, Load::Frozen, s(3)),
        (Load::Steady, Load::Frozen, s(55)),
        (Load::Steady, Load::Quiet, s(10)),
    ] {
        (stage.players[publisher].load, stage.players[subscriber].load) = (publishing, subscribing);
        stage.play(time);
    }
    stage.until_traffic(&[subscriber], s(3));
    assert_eq!(stage.losses(), [""; 0]);
    "for 58 s".into()
}

fn last_records(builder: &EngineBuilder) -> String {
    let (mut stage, publisher, subscriber) = fanout(builder);
    stage.players[publisher].load = Load::Quiet;
    stage.play(s(1));
    (stage.players[subscriber].load, stage.players[subscriber].diary.bytes) = (Load::Frozen, 0);
    for (load, time) in [(Load::Flood, s(0)), (Load::Quiet, s(20))] {
        stage.players[publisher].load = load;
        stage.play(time);
    }
    stage.players.remove(publisher);
    stage.play(s(20));
    stage.players[0].load = Load::Quiet;
    stage.until("the end", s(20), |stage| !stage.losses().is_empty());
    assert_eq!(stage.players[0].diary.bytes, 1 << 20);
    "20 s after the publisher has gone".into()
}

/// The feed is 20 times as fast as its link, for longer than a publisher's deadline.
fn overflowing_feed(builder: &EngineBuilder) -> String {
    let mut stage =
        Stage::new(Path { round_trip: ms(50), bytes_per_second: Some(1_000_000), ..Path::default() });
    let publisher = stage.listen(Load::Quiet, || Host::bounded_publisher(builder));
    let subscriber = stage.dial(Load::Quiet, || Host::subscriber(builder));
    stage.play(s(5));
    stage.players[publisher].load = Load::Flood;
    stage.play(s(10));
    stage.outage(s(3));
    stage.play(s(10));
    stage.players[publisher].load = Load::Quiet;
    let sent = stage.players[publisher].diary.sent;
    let accounts =
        |stage: &Stage| (stage.players[subscriber].diary.published, stage.players[subscriber].diary.missed);
    stage.until("the last gap", s(20), |stage| accounts(stage).0 + accounts(stage).1 == sent);
    let (arrived, missed) = accounts(&stage);
    assert_eq!(stage.losses(), [""; 0]);
    // The link carries 1,200 records in 20 s.
    assert!(arrived >= 1_000 && missed > 0, "{arrived} records have arrived, and {missed} are missed");
    format!("{arrived} records, and gaps of {missed}")
}

fn source_and_class(builder: EngineBuilder) -> String {
    let mut stage = Stage::new(Path::default());
    stage.router.assign(SPARE, &stage.dialler);
    let builder = builder.source_address(SPARE.into()).dscp(46);
    let stacks = [Stack::Channel(builder.clone()), Stack::Session(builder, 5)];
    let receivers = stacks.map(|stack| stack.start(&mut stage, Load::Steady));
    stage.until_traffic(&receivers, s(10));
    let seen = stage.router.state().seen.clone();
    assert_eq!(seen, [(LISTENER, 46), (SPARE, 46)].into());
    format!("{seen:?}")
}

/// Plays the scenes whose names contain these words, side by side. Returns whether there were any, and all have passed.
pub fn play(words: &str) -> bool {
    let mut plays = Vec::new();
    for &(name, transports, play) in ALL.iter().filter(|scene| scene.0.contains(words)) {
        for &transport in transports {
            let name = format!("{name} ({transport:?})");
            let thread = std::thread::Builder::new().name(name.clone()).spawn(move || play(on(transport)));
            plays.push((name, thread.unwrap()));
        }
    }
    let mut has_passed = !plays.is_empty();
    for (name, thread) in plays {
        let seen = thread.join();
        has_passed &= seen.is_ok();
        println!("{name}: {}", seen.as_deref().unwrap_or("FAILED"));
    }
    has_passed
}
