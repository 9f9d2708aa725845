//! A host whose own thread runs normally, while ZeroMQ's threads get hardly any processor time.
//!
//! The watch measures the host's thread, and no other thread. So the engine can vouch for these facts: the
//! host turned, asked a peer, and found no answer. It cannot vouch for ZeroMQ's I/O thread, which carries
//! probes and answers between the engine and the network.
//!
//! * If the I/O thread is slow, answers come late. A peer stays ready as long as they come within 15 s.
//! * If the I/O thread gets no processor time at all for 15 s while the host turns, no answer reaches the
//!   engine. Then the engine can judge a healthy peer.
//!
//! The test shows the first case: a hundredth of a processor is enough for the probes of eight clients.

use std::time::{Duration, Instant};
use std::{fs, hint, io, thread};

use rustix::process::{Pid, setpriority_process};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use wakeful::{Endpoint, OwnedEvent};
use wakeful_testkit::steps::reasons;
use wakeful_testkit::{Node, channel, ms, s, wait_until};

use crate::child;

const CLIENTS: usize = 8;
/// How long ZeroMQ's threads are starved. A peer whose answers do not arrive is judged within 15 s.
const SPAN: Duration = Duration::from_secs(17);

#[test]
#[ignore = "takes long in real time"]
fn healthy_clients_stay_ready_while_zeromqs_threads_get_a_hundredth_of_a_processor() {
    let mut server = child::start(&["starved"]);
    let endpoint = server.said("listening");
    let mut clients = child::start(&["healthy", &endpoint]);

    let [ran, waited, blocked] =
        ["ran", "waited", "blocked"].map(|word| server.said(word).parse::<f64>().unwrap());
    assert_eq!(server.said("lost"), "0");
    assert!(ran <= waited, "ZeroMQ's threads were not starved: they ran {ran} s and waited {waited} s");
    assert!(blocked < 0.01, "{blocked} of the turns waited for another thread");

    clients.stdin = None;
    assert_eq!(clients.said("lost"), "0");
    assert_eq!(clients.said("replies"), "8");
}

/// Runs a server until standard input closes. When all clients are ready, starves ZeroMQ's threads for a
/// while, and prints the results.
pub fn serve() {
    wakeful_testkit::transport::only_libzmq("it starves the threads of libzmq");
    let input = thread::spawn(|| io::read_to_string(io::stdin()));
    let others = threads();
    let (mut server, endpoint) = Node::server("server");
    server.inbox.echo = true;
    // The libzmq that Cargo builds gives its threads no names. A context has two: one for I/O, and one that
    // closes sockets.
    let zeromqs: Vec<Pid> = threads().into_iter().filter(|thread| !others.contains(thread)).collect();
    assert_eq!(zeromqs.len(), 2);
    println!("listening: {endpoint}");
    wait_until("all clients are ready", || {
        turn(&mut server);
        server.ready_peers() == CLIENTS
    });

    let allowed = sched_getaffinity(None).unwrap();
    let begin = Instant::now();
    starve(&zeromqs, &allowed, begin);
    let mut turns = Vec::new();
    while begin.elapsed() < SPAN {
        turns.push(f64::from(turn(&mut server)));
    }
    let [ran, waited] = on_processor(&zeromqs);
    // The threads keep their low priority, because only root may raise it.
    for &thread in &zeromqs {
        sched_setaffinity(Some(thread), &allowed).unwrap();
    }

    println!("ran: {}\nwaited: {}", ran.as_secs_f64(), waited.as_secs_f64());
    // A starved thread may hold a lock of the memory allocator. So single turns may wait.
    println!("blocked: {}", turns.iter().sum::<f64>() / f64::from(turns.len() as u32));
    println!("lost: {}", reasons(&server.inbox.events).len());
    while !input.is_finished() {
        turn(&mut server);
    }
}

/// Runs the clients until standard input closes. Then each client sends a request and waits for the reply.
pub fn answer(endpoint: &str) {
    let input = thread::spawn(|| io::read_to_string(io::stdin()));
    let endpoint: Endpoint = endpoint.parse().unwrap();
    let mut clients: Vec<Node> =
        (1..=CLIENTS).map(|number| Node::client(&format!("client-{number}"), &endpoint)).collect();
    while !input.is_finished() {
        for client in &mut clients {
            turn(client);
        }
    }
    println!("lost: {}", clients.iter().map(|client| reasons(&client.inbox.events).len()).sum::<usize>());
    for client in &mut clients {
        client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
    }
    wait_until("all replies", || {
        for client in &mut clients {
            turn(client);
        }
        clients.iter().map(replies).sum::<usize>() == CLIENTS
    });
    println!("replies: {}", clients.iter().map(replies).sum::<usize>());
}

/// Moves these threads to one processor and gives them the lowest priority. Two threads of normal priority
/// keep that processor busy until the end of the span. Linux gives nice 19 a weight of 15, and nice 0 a
/// weight of 1,024. So the starved threads get 15 / (15 + 2 * 1,024) of the processor each, or 0.7 %.
fn starve(threads: &[Pid], allowed: &CpuSet, begin: Instant) {
    let last = (0..CpuSet::MAX_CPU).rfind(|&processor| allowed.is_set(processor)).unwrap();
    let mut one = CpuSet::new();
    one.set(last);
    for _ in 0..2 {
        thread::spawn(move || {
            sched_setaffinity(None, &one).unwrap();
            while begin.elapsed() < SPAN {
                hint::spin_loop();
            }
        });
    }
    for &thread in threads {
        sched_setaffinity(Some(thread), &one).unwrap();
        // On Linux each thread has its own priority.
        setpriority_process(Some(thread), 19).unwrap();
    }
}

/// Waits for input for a short time, then turns once in real time. Returns whether the turn blocked.
fn turn(node: &mut Node) -> bool {
    node.engine.wait(Some(ms(5))).unwrap();
    child::blocks(|| node.engine.turn(&mut node.inbox).polled().unwrap())
}

fn replies(node: &Node) -> usize {
    node.inbox.events.iter().filter(|event| matches!(event, OwnedEvent::Replied { .. })).count()
}

/// Returns the threads of this process.
fn threads() -> Vec<Pid> {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let number =
        |task: io::Result<fs::DirEntry>| task.unwrap().file_name().to_str().unwrap().parse().unwrap();
    tasks.map(|task| Pid::from_raw(number(task)).unwrap()).collect()
}

/// Returns how long these threads have run on a processor, and how long they have waited for one. Both are
/// zero if the system does not report them.
fn on_processor(threads: &[Pid]) -> [Duration; 2] {
    let mut sums = [Duration::ZERO; 2];
    for thread in threads {
        let text = fs::read_to_string(format!("/proc/self/task/{thread}/schedstat")).unwrap_or_default();
        for (sum, nanos) in sums.iter_mut().zip(text.split(' ')) {
            *sum += Duration::from_nanos(nanos.parse().unwrap_or(0));
        }
    }
    sums
}
