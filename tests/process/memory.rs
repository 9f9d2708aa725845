//! The engine leaves the allocator of its host as it is.

use wakeful_benchkit::system::resident_kib;
use wakeful_testkit::steps::texts;
use wakeful_testkit::stream::{TCP, run};
use wakeful_testkit::{channel, clock, ms, pair, settle, until};

use crate::child;

#[test]
fn what_the_host_frees_after_bulk_traffic_goes_back_to_the_system() {
    for kind in ["client-server", "mesh"] {
        let kept: u64 = child::start(&["allocator", kind]).said("MiB kept").parse().unwrap();
        assert!(kept < 3, "{kind}: {kept} of 100 MiB stay resident");
    }
}

pub fn play(is_mesh: bool) {
    let mut ends = TCP[usize::from(is_mesh)].pair();
    run(&mut ends, |[receiver, sender]| {
        sender.fill(3_000, 1_000);
        receiver.host.messages == 3_000
    });
    assert!(ends[0].status().flow.receive_window > 512 << 10);
    let before = resident_kib("self");
    // Each small block stays. If it lies in the heap behind a large one, that one cannot be returned.
    let (large, small): (Vec<_>, Vec<_>) =
        (0..100).map(|_| (vec![1_u8; 1 << 20], vec![1_u8; 60_000])).unzip();
    assert!(resident_kib("self") > before + (97 << 10));
    drop(std::hint::black_box(large));
    let kept = resident_kib("self").saturating_sub(before + small.len() as u64 * 60);
    println!("MiB kept: {}", kept >> 10);
}

/// Freeing it at once would take milliseconds of one turn.
#[test]
fn the_buffer_of_a_large_record_goes_back_to_the_system_in_steps() {
    child::alone(|| {
        let (mut server, mut client) = pair();
        client.engine.send(&channel(), &[&vec![7; 32 << 20]]).unwrap();
        until(&mut [&mut server, &mut client], "the message", |nodes| !texts(&nodes[0].events()).is_empty());
        settle(&mut [&mut server, &mut client]);
        // Each step then uses up a turn.
        clock::set_tick(ms(2));
        let mut resident = vec![resident_kib("self")];
        for _ in 0..800 {
            let _ = server.engine.turn_at(server.now, &mut server.inbox);
            server.now += ms(5);
            resident.push(resident_kib("self"));
        }
        let largest_step = resident.windows(2).map(|it| it[0].saturating_sub(it[1])).max().unwrap();
        let freed = resident[0].saturating_sub(resident[800]);
        assert!(freed > 30 << 10 && largest_step < 8 << 10, "{largest_step} of {freed} KiB at once");
    });
}
