//! Plays one run of a gateway in overload, with the hosts of the torture run.

use std::simulated;
use std::time::Duration;

use mio::tcp;

use super::scene::roles::{BackEnd, Download, Gateway, Plan, Players};
use super::scene::{Scene, bind};
use crate::budget::Budget;
use crate::node::SECOND;
use crate::run::draws::{MICRO, below};

const ENDS_AT: u64 = 60 * SECOND;
/// The most requests that may be open if the back end answers at once. Behind all sessions, its answers would wait for a lap.
const OPEN_MAX: usize = 20;

fn spend(time: Duration) {
    simulated::set_now(simulated::now() + time.as_nanos() as u64);
}

pub(super) fn play() {
    tcp::with(|network| (network.buffer_bytes, network.latency_max) = (24 << 10, 200 * MICRO));
    let (plan, mut scene) = (Plan::draw(below, 30, spend), Scene::draw());
    // With spikes, this host would not answer at once.
    let prompt = Budget { toll: Default::default(), ..Budget::draw() };
    let (mut back_end, at) = BackEnd::start(plan, &mut scene.start(prompt).engine, bind(0, 5000));
    let (mut gateway, [front, files]) =
        Gateway::start(plan, &mut scene.start(Budget::draw()).engine, at, [bind(1, 5000), bind(1, 5001)]);
    let mut players = Players::start(plan, &mut scene.start(Budget::draw()).engine, &front);
    let last = scene.start(Budget::draw());
    last.hangs = true;
    let mut download = Download::start(plan, &mut last.engine, files);

    scene.play(&mut [&mut back_end, &mut gateway, &mut players, &mut download], ENDS_AT);
    assert!(
        plan.costs[0].is_zero() || gateway.open_most <= OPEN_MAX,
        "{} requests were open: {plan:?}",
        gateway.open_most
    );
}
