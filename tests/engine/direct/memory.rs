//! What an engine on the direct transport keeps after a burst.

use wakeful::{Pressure, Transport};
use wakeful_testkit::{Node, s, settle, transport, until, until_ready};

use crate::heap::measure;

#[test]
fn an_idle_engine_frees_the_copies_of_records_that_it_has_held() {
    const RECORDS: usize = 250;
    transport::pin(Transport::Direct);
    let (mut server, at) = Node::server("server");
    let mut client = Node::without_credit().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    server.events();
    let text = "x".repeat(40_000);
    let burst = measure(|| {
        server.engine.set_pressure(Pressure::Paused);
        for _ in 0..RECORDS / 50 {
            (0..50).for_each(|_| client.send(&text));
            settle(&mut [&mut server, &mut client]);
        }
        server.engine.set_pressure(Pressure::Running);
        until(&mut [&mut server, &mut client], "all arrive", |nodes| nodes[0].inbox.events.len() == RECORDS);
        server.events();
    });
    let idle = measure(|| (0..3).for_each(|_| _ = server.pass(s(1))));
    assert!(burst.bytes_current > 4 << 20, "{burst:?}");
    assert!(burst.bytes_current + idle.bytes_current < 3 << 20, "{burst:?} {idle:?}");
}
