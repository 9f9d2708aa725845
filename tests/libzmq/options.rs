//! Options, limits and capabilities of the linked libzmq.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use zmq::Error::{EADDRINUSE, EADDRNOTAVAIL, EMFILE, ENAMETOOLONG, ENODEV, ENOENT};
use zmq::{Context, SocketEvent, SocketType};

use crate::kit::{acquaint, address, bind, endpoint_in, socket, until};

// All other facts were observed with these versions.
#[test]
fn the_linked_libzmq_is_4_3_4_or_4_3_5() {
    assert!(matches!(zmq::version(), (4, 3, 4 | 5)), "{:?}", zmq::version());
}

// `ipc://` endpoints rely on this.
#[test]
fn every_build_has_ipc() {
    assert_eq!(zmq::has("ipc"), Some(true));
}

// The engine sets no heartbeats and no number of I/O threads, so it relies on these two defaults. It sets the
// size limit and the high-water marks itself.
#[test]
fn by_default_there_are_no_heartbeats_no_size_limit_and_high_water_marks_of_1000() {
    let context = Context::new();
    assert_eq!(context.get_io_threads(), Ok(1));
    let plain = context.socket(SocketType::ROUTER).unwrap();
    assert_eq!(plain.get_heartbeat_ivl(), Ok(0));
    assert_eq!(plain.get_maxmsgsize(), Ok(-1));
    assert_eq!((plain.get_sndhwm(), plain.get_rcvhwm()), (Ok(1000), Ok(1000)));
    assert_eq!(plain.is_router_mandatory(), Err(zmq::Error::EINVAL));
}

/// The variable by which the test below starts itself again, alone in a process with enough file descriptors.
const ALONE: &str = "REAL_LIBZMQ_ALONE";

// This is why the engine opens more contexts when it needs them.
#[test]
fn a_context_holds_1023_sockets_and_refuses_the_next_with_emfile() {
    if std::env::var_os(ALONE).is_none() {
        let output = Command::new("sh")
            .args(["-c", "ulimit -S -n 4096; exec \"$0\" \"$@\""])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "options::a_context_holds_1023_sockets_and_refuses_the_next_with_emfile"])
            .env(ALONE, "yes")
            .output()
            .unwrap();
        let told = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && told.contains("1 passed"), "{told}");
        return;
    }
    let context = Context::new();
    let mut sockets = Vec::new();
    let refusal = loop {
        match context.socket(SocketType::DEALER) {
            Ok(socket) => sockets.push(socket),
            Err(refusal) => break refusal,
        }
    };
    assert_eq!((sockets.len(), refusal), (1023, EMFILE));
    // libzmq closes a socket a moment later. Only then is its place free.
    sockets.pop();
    sockets.push(until("the place is free", || context.socket(SocketType::DEALER).ok()));

    // A monitor and its reader are sockets, too. Each takes two file descriptors, so close the earlier
    // sockets first.
    drop(sockets);
    drop(context);
    let context = Context::new();
    let watched = |n: usize| {
        let (socket, place) = (context.socket(SocketType::DEALER)?, format!("inproc://{n}"));
        socket.monitor(&place, i32::from(SocketEvent::CONNECTED.to_raw()))?;
        let reader = context.socket(SocketType::PAIR)?;
        reader.connect(&place).map(|()| (socket, reader))
    };
    let mut sockets = Vec::new();
    let refusal = loop {
        match watched(sockets.len()) {
            Ok(pair) => sockets.push(pair),
            Err(refusal) => break refusal,
        }
    };
    assert_eq!((sockets.len(), refusal), (341, EMFILE));
}

/// Returns the kernel's timer for an established connection to `port`, from /proc. A value of 2 is a
/// keep-alive.
#[cfg(target_os = "linux")]
fn kernel_timer(port: u16) -> Option<u8> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let row = table.lines().find(|row| {
        let mut fields = row.split_whitespace().skip(2);
        fields.next().is_some_and(|remote| remote.ends_with(&format!(":{port:04X}")))
            && fields.next() == Some("01")
    })?;
    let timer = row.split_whitespace().nth(5)?;
    timer.split(':').next()?.parse().ok()
}

// The engine relies on this in two places. It refuses keys if libzmq has no CURVE. No verdict waits until the
// kernel closes a half-open connection, because the kernel closes it only if libzmq honours keep-alive.
//
// The build from source has neither CURVE nor keep-alive, and Debian's build has both.
#[test]
#[cfg(target_os = "linux")]
fn keep_alive_works_exactly_in_the_builds_that_have_curve() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    for socket in [&router, &dealer] {
        socket.set_tcp_keepalive(1).unwrap();
        socket.set_tcp_keepalive_idle(15).unwrap();
        socket.set_tcp_keepalive_intvl(5).unwrap();
        socket.set_tcp_keepalive_cnt(3).unwrap();
        assert_eq!(socket.get_tcp_keepalive(), Ok(1));
        assert_eq!(socket.get_tcp_keepalive_idle(), Ok(15));
    }
    let endpoint = bind(&router);
    dealer.connect(&endpoint).unwrap();
    acquaint(&dealer, &router);
    let port = address(&endpoint).port();
    let timer = if zmq::has("curve") == Some(true) { 2 } else { 0 };
    assert_eq!(kernel_timer(port), Some(timer), "the kernel's timer for the connection");
}

// This is why the engine sets the IPv6 option for IPv6 addresses, and for no others.
#[test]
#[ignore = "needs IPv6 on loopback"]
fn ipv6_addresses_need_the_ipv6_option_which_maps_ipv4_addresses_to_ipv6() {
    assert!(std::net::TcpListener::bind("[::1]:0").is_ok(), "this test needs IPv6 on loopback");
    let context = Context::new();
    let plain = socket(&context, SocketType::ROUTER);
    assert_eq!(plain.bind("tcp://[::1]:*"), Err(ENODEV));
    for (place, begin) in
        [("tcp://[::1]:*", "tcp://[::1]:"), ("tcp://127.0.0.1:*", "tcp://[::ffff:127.0.0.1]:")]
    {
        let [router, dealer] = [SocketType::ROUTER, SocketType::DEALER].map(|kind| {
            let socket = socket(&context, kind);
            socket.set_ipv6(true).unwrap();
            socket
        });
        router.bind(place).unwrap();
        let endpoint = router.get_last_endpoint().unwrap().unwrap();
        assert!(endpoint.starts_with(begin), "{endpoint}");
        dealer.connect(&endpoint).unwrap();
        acquaint(&dealer, &router);
    }
}

// The engine relies on this to report the port after a bind to port 0.
#[test]
fn a_wildcard_port_is_resolved_by_last_endpoint() {
    let context = Context::new();
    for place in ["tcp://127.0.0.1:0", "tcp://127.0.0.1:*"] {
        let router = socket(&context, SocketType::ROUTER);
        router.bind(place).unwrap();
        let endpoint = router.get_last_endpoint().unwrap().unwrap();
        assert_ne!(address(&endpoint).port(), 0);
        let dealer = socket(&context, SocketType::DEALER);
        dealer.connect(&endpoint).unwrap();
        acquaint(&dealer, &router);
    }
}

// The typed errors of a bind rely on this.
#[test]
fn a_failed_bind_returns_its_cause_at_once() {
    let context = Context::new();
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().display();
    let taken = socket(&context, SocketType::ROUTER);
    for (endpoint, refusal) in [
        (bind(&taken), EADDRINUSE),
        // This address is reserved for documentation, so no machine has it.
        ("tcp://192.0.2.1:*".to_owned(), EADDRNOTAVAIL),
        (format!("ipc://{place}/nowhere/s"), ENOENT),
        (format!("ipc://{place}"), EADDRINUSE),
        (format!("ipc://{place}/{}", "x".repeat(120)), ENAMETOOLONG),
    ] {
        assert_eq!(socket(&context, SocketType::ROUTER).bind(&endpoint), Err(refusal), "{endpoint}");
    }
}

// This is why the engine checks an ipc path before it binds there.
#[test]
fn an_ipc_bind_silently_replaces_a_file_or_a_live_listener() {
    let context = Context::new();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s");
    std::fs::write(&path, b"another program's file").unwrap();
    let first = socket(&context, SocketType::ROUTER);
    assert_eq!(first.bind(&endpoint_in(&directory)), Ok(()));
    assert!(std::fs::read(&path).is_err(), "the file has become a socket");
    let second = socket(&context, SocketType::ROUTER);
    assert_eq!(second.bind(&endpoint_in(&directory)), Ok(()));
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&endpoint_in(&directory)).unwrap();
    acquaint(&dealer, &second);
}

// This is why the engine catches panics of a bind. The `zmq` crate has no name for ENOTDIR and panics instead
// of returning an error.
#[test]
fn a_bind_to_a_path_below_a_file_panics() {
    let context = Context::new();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("s"), b"").unwrap();
    let router = AssertUnwindSafe(socket(&context, SocketType::ROUTER));
    assert!(catch_unwind(|| router.bind(&format!("{}/behind", endpoint_in(&directory)))).is_err());
}
