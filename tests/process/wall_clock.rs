//! A wall clock that is set back while an engine is dropped. The timers of the vendored libzmq follow the
//! wall clock, but the drop must not.

use std::fs::File;
use std::io::Write;
use std::time::Instant;
use std::{env, process, thread};

use wakeful::{Endpoint, Event, Outbox, Server};
use wakeful_testkit::raw::{Admission, HELLO, channel_request, head, probe};
use wakeful_testkit::{CHANNEL, Config, channel, ms, rid, transport, wait_until, zmtp};

use crate::child;

#[test]
#[ignore = "needs a C compiler"]
fn setting_the_wall_clock_back_does_not_delay_a_drop() {
    let file = env::temp_dir().join(format!("wakeful-set-back-{}", process::id()));
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_SET_BACK", &file),
        play,
    );
    let _ = std::fs::remove_file(file);
}

/// Drops an engine while it sends to a peer that reads nothing, and sets the clock back meanwhile.
fn play() {
    transport::only_libzmq("only its timers follow the wall clock");
    wakeful_testkit::in_real_time("the drop races with the timers of libzmq");
    let mut engine = transport::engine(Config::default());
    let any = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = engine.serve(Server::new(channel(), rid("server"), any)).unwrap();
    let endpoint = Endpoint::try_from(&bound).unwrap();
    // This peer writes ZMTP itself, because a ZeroMQ socket would read ahead.
    let mut peer = zmtp::connect(&endpoint);
    zmtp::shake_hands(&mut peer, "DEALER", b"").unwrap();
    let hello = head(HELLO, &Admission::client("peer").bytes());
    let (probe, request) = (probe(1), channel_request(1, CHANNEL));
    let said = [zmtp::record(&[&hello]), zmtp::record(&[&probe]), zmtp::record(&[&request, b"?"])];
    let mut token = None;
    peer.write_all(&said.concat()).unwrap();
    wait_until("the request", || {
        let _ = engine.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| {
            if let Event::Request { token: given, .. } = event {
                token = Some(given.claim());
            }
        });
        token.is_some()
    });
    // The reply is larger than the kernel's buffers.
    engine.outbox().reply(token.expect("the request arrives"), &[&vec![7; 64 << 20]]).unwrap();
    let file = env::var("WAKEFUL_SET_BACK").unwrap();
    thread::spawn(move || {
        thread::sleep(ms(100));
        File::create(file).unwrap();
    });
    let begin = Instant::now();
    drop(engine);
    let took = begin.elapsed().as_millis();
    assert!(took >= 150, "the drop did not wait for the peer, so this test shows nothing: {took} ms");
    assert!(took < 30_000, "the drop took {took} ms");
}
