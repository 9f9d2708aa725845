//! Contract §10, "Failure isolation and authority": the Store, leases and authority (contract §7 and §8).

use wakeful::{
    Authority, AuthorityError, Client, Evidence, Lease, Lookup, LostReason, Owner, PublisherDescriptor,
    SecurityId, ServerDescriptor, Silence, Subscriber, TopologyName, Unavailability,
};
use wakeful_testkit::fanout::{RawPublisher, ticks};
use wakeful_testkit::mesh::{mesh, node_descriptor};
use wakeful_testkit::raw::{Raw, RawNode, host};
use wakeful_testkit::scene::{MeshScene, Probed, Scene, name};
use wakeful_testkit::{Node, channel, generation, rid, s};

/// Returns the owner of an object: the raw node of the scene.
fn owner(scene: &MeshScene) -> Owner {
    let peer = scene.node.engine.snapshot().connections[0].peer.clone();
    Owner { rid: peer.rid().clone(), generation: peer.generation() }
}

fn evidence(scene: &MeshScene, owner: &Owner) -> Evidence {
    scene.node.engine.evidence(&mesh(), &owner.rid, owner.generation)
}

/// The Store cannot be read for a minute. In ClientServer and in a mesh, the peer stays ready and is probed
/// every 5 s. The snapshot counts the failed reads. (Failure isolation 2)
#[test]
fn checks_go_on_while_the_store_cannot_be_read() {
    let raw = Raw::server(&name(0));
    let (security, run) = (SecurityId::default(), generation(raw.admission.generation));
    let server =
        ServerDescriptor { endpoint: raw.endpoint.clone(), rid: rid(&name(0)), generation: run, security };
    let mut node = Node::new();
    node.engine.connect(Client::new(channel(), rid("client")).described([server])).unwrap();
    let mut raws = vec![raw];
    raws[0].hello(&mut node);
    raws[0].admit(&mut node);
    let scene = Scene::begin(node, raws);
    stays_ready(scene, &TopologyName::ClientServer(channel()));

    let raw = RawNode::listening(&name(0));
    let node = node_descriptor(&name(0), raw.admission.generation, Some(raw.at()));
    let (mut engine, _) = Node::join(wakeful::MeshNode::new(mesh(), rid("node")));
    engine.engine.set_node_descriptors(&mesh(), &[node]).unwrap();
    let mut raws = vec![raw];
    raws[0].admit(&mut engine);
    let scene = Scene::begin(engine, raws);
    stays_ready(scene, &TopologyName::RouteMesh(mesh()));
}

fn stays_ready<P: Probed>(mut scene: Scene<P>, topology: &TopologyName) {
    scene.answers = vec![true];
    scene.ack(0, scene.asked(0));
    for second in 1..=61 {
        scene.node.engine.registry_unavailable(topology).unwrap();
        scene.follow(s(second));
    }
    assert!(scene.is_ready(0) && scene.lost().is_empty() && scene.missed().is_empty(), "{topology}");
    assert_eq!(scene.probes[0].len(), 13, "{topology}");
    let snapshot = scene.node.engine.snapshot();
    assert_eq!(snapshot.registries[0].failed_reads, 61);
    assert!(snapshot.registries[0].unavailable_for >= Some(s(59)), "{:?}", snapshot.registries);
}

/// A publisher stays ready while the Store cannot be read. (Failure isolation 2)
#[test]
fn publishers_stay_ready_while_the_store_cannot_be_read() {
    let mut raw = RawPublisher::new();
    let publisher =
        PublisherDescriptor { endpoint: raw.endpoint.clone(), rid: rid("p"), generation: generation(1) };
    let mut node = Node::new();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later().described_publisher(publisher)).unwrap();
    raw.subscribed(&mut node, 1, s(0));
    for _ in 0..40 {
        node.engine.registry_unavailable(&TopologyName::Fanout(ticks())).unwrap();
        raw.beacon();
        wakeful_testkit::settle(&mut [&mut node]);
        let _ = node.pass(s(1));
    }
    assert_eq!(node.engine.snapshot().sources.len(), 1);
}

/// An owner with an expired lease is not `Found`, although its node is ready. Probes and ACKs do not renew
/// the lease: only the Store knows whether it is valid. (Failure isolation 2)
#[test]
fn a_ready_transport_renews_no_lease() {
    let mut scene = MeshScene::listening(1);
    let owner = owner(&scene);
    let mut authority = Authority::new();
    authority.grant("room 12", owner.clone()).unwrap();
    scene.answers = vec![true];
    scene.ack(0, scene.asked(0));
    scene.follow(s(20));
    assert_eq!(evidence(&scene, &owner), Evidence::Ready);
    let lookup = authority.resolve("room 12", |owner| (Lease::Expired, evidence(&scene, owner)));
    assert_eq!(lookup, Lookup::Unavailable { owner: &owner, why: Unavailability::LeaseExpired });
    let lookup = authority.resolve("room 12", |owner| (Lease::Valid, evidence(&scene, owner)));
    assert_eq!(lookup, Lookup::Found(&owner));
}

/// After a verdict the owner is `Unavailable`, but it still owns the object. No other node gets the object
/// until the owner has released it. (Failure isolation 3)
#[test]
fn a_verdict_releases_no_authority() {
    for mut scene in MeshScene::either(1) {
        let owner = owner(&scene);
        let mut authority = Authority::new();
        authority.grant("room 12", owner.clone()).unwrap();
        scene.follow(s(16));
        assert_eq!(scene.lost()[0].2, LostReason::Silence(Silence::NoAnswer));
        let lookup = authority.resolve("room 12", |owner| (Lease::Valid, evidence(&scene, owner)));
        assert_eq!(lookup, Lookup::Unavailable { owner: &owner, why: Unavailability::NotReady });
        let other = Owner { rid: rid("node"), generation: generation(9) };
        let taken = authority.grant("room 12", other.clone());
        assert_eq!(taken, Err(AuthorityError::Owned { owner: owner.clone() }));
        authority.release("room 12", &owner).unwrap();
        assert_eq!(
            authority.resolve("room 12", |_| unreachable!("the object has no owner")),
            Lookup::Missing
        );
        authority.grant("room 12", other).unwrap();
    }
}

/// Evidence is for one run of a node: another generation of the same node is not ready. The engine's own node
/// is always ready. (Failure isolation 3; contract §8)
#[test]
fn evidence_is_for_one_run_of_a_node() {
    let scene = MeshScene::listening(1);
    let of = owner(&scene);
    let other = generation(of.generation.get() + 1);
    assert_eq!(scene.node.engine.evidence(&mesh(), &of.rid, other), Evidence::NotReady);
    assert_eq!(scene.node.engine.evidence(&mesh(), &rid("nobody"), of.generation), Evidence::NotReady);
    let elsewhere = wakeful::MeshName::new("elsewhere").unwrap();
    assert_eq!(scene.node.engine.evidence(&elsewhere, &of.rid, of.generation), Evidence::NotReady);
    let (node, _) = Node::join(host("node").generation(generation(5)));
    assert_eq!(node.engine.evidence(&mesh(), &rid("node"), generation(5)), Evidence::Ready);
}
