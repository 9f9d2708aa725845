//! A wait that polls before it sleeps.

use wakeful::Config;
use wakeful_testkit::ms;
use wakeful_testkit::stream::{TCP, ready, run};
use wakeful_testkit::transport;

#[test]
fn a_wait_that_spins_sees_input_and_the_spin_has_a_limit() {
    let (way, spin) = (TCP[0], ms(5));
    let engine = transport::builder(Config::default()).spin_time_max(spin).build().unwrap();
    let (receiver, at) = way.end(engine).listening();
    let mut ends = ready([receiver, way.sender(&[at])]);
    ends[1].send(64).unwrap();
    run(&mut ends, |[receiver, _]| receiver.host.messages == 1);
    ends[0].engine.wait(Some(2 * spin)).unwrap();
    assert!(transport::builder(Config::default()).spin_time_max(21 * spin).build().is_err());
}
