//! The scene of a gateway in overload. Each host has a thread, and all check themselves.

mod roles;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{EngineBuilder, Transport};

use crate::judge::Outcome;
use roles::{BackEnd, Download, Gateway, Plan, Players, Role};

const TIME_MAX: Duration = Duration::from_secs(60);
const WAIT: Duration = Duration::from_millis(50);

pub fn play(seed: u64) -> Outcome {
    let mut dice = crate::scene::dice(seed);
    let plan = Plan::draw(|sides| dice.roll(sides), 350, thread::sleep);
    let mut engines = [(); 4].map(|()| {
        let transport = if dice.roll(2) == 0 { Transport::Direct } else { Transport::Libzmq };
        EngineBuilder::new().transport(transport).strict_budget(dice.roll(3) == 0).build().unwrap()
    });
    let [of_back_end, of_gateway, of_players, of_download] = &mut engines;
    let any = |scheme| format!("{scheme}://127.0.0.1:0").parse().unwrap();
    let binds = [(); 2].map(|()| any(dice.pick(&["tcp", "ws"]).unwrap()));
    let (mut back_end, at) = BackEnd::start(plan, of_back_end, any("tcp"));
    let (mut gateway, [front, files]) = Gateway::start(plan, of_gateway, at, binds);
    let (mut players, mut download) =
        (Players::start(plan, of_players, &front), Download::start(plan, of_download, files));

    let (begun, done) = (Instant::now(), [(); 4].map(|()| AtomicBool::new(false)));
    let roles: [&mut (dyn Role + Send); 4] = [&mut back_end, &mut gateway, &mut players, &mut download];
    let has_failed = thread::scope(|scope| {
        let hosts = engines.iter_mut().zip(roles).zip(&done).zip([false, false, false, true]);
        let threads = hosts.map(|(((engine, role), is_done), hangs)| {
            let all = &done;
            scope.spawn(move || {
                while !(hangs && role.is_done() || all.iter().all(|it| it.load(Relaxed))) {
                    assert!(begun.elapsed() < TIME_MAX, "the scene does not end: {all:?}");
                    let wait =
                        role.act(engine).map_or(WAIT, |at| at.saturating_duration_since(Instant::now()));
                    engine.wait(Some(wait.min(WAIT))).unwrap();
                    engine.turn(role).polled().unwrap();
                    is_done.store(role.is_done(), Relaxed);
                }
            })
        });
        threads
            .collect::<Vec<_>>()
            .into_iter()
            .map(thread::ScopedJoinHandle::join)
            .filter(Result::is_err)
            .count()
            > 0
    });
    if has_failed {
        Err(format!("a host of {plan:?} has panicked, with up to {} open requests", gateway.open_most))
    } else {
        Ok(())
    }
}
