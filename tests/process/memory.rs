//! The engine leaves the allocator of its host as it is.

use wakeful_benchkit::system::resident_kib;
use wakeful_testkit::stream::{TCP, run};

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
