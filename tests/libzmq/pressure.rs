//! Full pipes, returned credit, and records that are too large.

use zmq::Error::EAGAIN;
use zmq::{Context, POLLOUT, SocketEvent, SocketType};

use crate::kit::{
    Look, PATIENCE, Watched, acquaint, await_record, bind, fill_the_way, has_no_room, narrow, send, socket,
    until,
};

/// The high-water mark on both sides.
const MARK: i32 = 100;
/// A record so large that the kernel's buffers hold only a few of them.
const RECORD: &[&[u8]] = &[&[0; 16_384]];

// WouldBlock on a ClientServer socket relies on this. And SNDHWM and RCVHWM limit the memory for one peer.
#[test]
fn a_dealer_returns_eagain_after_both_high_water_marks_and_few_records_more() {
    let context = Context::new();
    let (dealer, _router) = narrow(&context, MARK);
    let taken = fill_the_way(&context, &dealer, RECORD);
    assert!((190..=230).contains(&taken), "it took {taken} records");
    assert_eq!(send(&dealer, &[b"small"]), Err(EAGAIN));
    assert!(!dealer.get_events().unwrap().contains(POLLOUT));
}

// This is why SNDHWM and RCVHWM are small: behind a full pipe, a probe waits until the peer has read half of
// the mark.
#[test]
fn credit_returns_in_batches_of_half_the_high_water_mark() {
    let context = Context::new();
    let (dealer, router) = narrow(&context, MARK);
    fill_the_way(&context, &dealer, RECORD);
    for _ in 0..40 {
        await_record(&router);
    }
    assert!(has_no_room(&context, &dealer, RECORD), "less than half the mark brings no room");
    for _ in 40..60 {
        await_record(&router);
    }
    until("there is room", || send(&dealer, RECORD).ok());
    let slots = 1 + fill_the_way(&context, &dealer, RECORD);
    assert!((40..=60).contains(&slots), "{slots} slots became free at once");
}

// `wait` relies on this while control records wait for a slot: the file descriptor signals a free slot, too.
// And this is why the engine reads the socket's events before it retries queued control records.
#[test]
fn returned_credit_signals_the_file_descriptor_and_is_usable_after_zmq_events_was_read() {
    let context = Context::new();
    let (dealer, router) = narrow(&context, MARK);
    fill_the_way(&context, &dealer, RECORD);
    let mut look = Look::at(&dealer);
    look.falls_silent(&context);
    for _ in 0..60 {
        await_record(&router);
    }
    assert!(look.fires(PATIENCE), "the credit is at the socket");
    assert!(dealer.get_events().unwrap().contains(POLLOUT));
    assert_eq!(send(&dealer, RECORD), Ok(()));
}

// The engine sets its size limit as MAXMSGSIZE, so that no peer can make it allocate more.
#[test]
fn a_frame_above_the_limit_ends_its_own_connection_only() {
    let context = Context::new();
    let router = Watched::new(&context, SocketType::ROUTER);
    router.set_maxmsgsize(1000).unwrap();
    let endpoint = bind(&router);
    let [other, large] = [(); 2].map(|()| Watched::dial(&context, SocketType::DEALER, &endpoint));
    let id = acquaint(&other, &router);
    acquaint(&large, &router);
    router.story(SocketEvent::HANDSHAKE_SUCCEEDED);
    router.story(SocketEvent::HANDSHAKE_SUCCEEDED);
    send(&large, &[&[0; 1000]]).unwrap();
    send(&large, &[&[0; 1001]]).unwrap();
    assert_eq!(router.story(SocketEvent::DISCONNECTED), [SocketEvent::DISCONNECTED]);
    large.await_event(SocketEvent::DISCONNECTED);
    assert_eq!(await_record(&router)[1].len(), 1000, "the record before the large one is kept");
    send(&other, &[b"record"]).unwrap();
    assert_eq!(await_record(&router), [&id[..], b"record"]);
    send(&router, &[&id, b"answer"]).unwrap();
    assert_eq!(await_record(&other), [b"answer"]);
}

// This is why the engine counts the bytes of a whole record itself.
#[test]
fn the_size_limit_applies_to_each_frame_and_not_to_the_whole_record() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    router.set_maxmsgsize(1000).unwrap();
    let dealer = socket(&context, SocketType::DEALER);
    dealer.connect(&bind(&router)).unwrap();
    let frames: [&[u8]; 5] = [&[0; 1000]; 5];
    send(&dealer, &frames).unwrap();
    assert_eq!(await_record(&router).len(), 6);
}

// This is why the engine checks the size of its own host's records before it sends them.
#[test]
fn the_size_limit_applies_to_the_receiver_only() {
    let context = Context::new();
    let router = socket(&context, SocketType::ROUTER);
    let dealer = socket(&context, SocketType::DEALER);
    dealer.set_maxmsgsize(1000).unwrap();
    dealer.connect(&bind(&router)).unwrap();
    send(&dealer, &[&[0; 2000]]).unwrap();
    assert_eq!(await_record(&router)[1].len(), 2000);
}

// This is why a size limit that becomes MAXMSGSIZE has a lower bound.
#[test]
fn a_size_limit_below_a_handshake_frame_admits_no_peer() {
    let context = Context::new();
    let router = Watched::new(&context, SocketType::ROUTER);
    router.set_maxmsgsize(10).unwrap();
    let _dealer = Watched::dial(&context, SocketType::DEALER, &bind(&router));
    let story = router.story(SocketEvent::DISCONNECTED);
    assert_eq!(story, [SocketEvent::LISTENING, SocketEvent::ACCEPTED, SocketEvent::DISCONNECTED]);
}
