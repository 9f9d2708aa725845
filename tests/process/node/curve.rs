//! Tests the `node` example with CURVE.

use std::process::Command;

use rustix::process::Signal;

use super::keys::File;
use super::process::{Node, binary, text};

/// Runs `node keys`. Returns a file with the new pair of keys, and the public key.
fn keys() -> (File, String) {
    let output = Command::new(binary()).arg("keys").output().unwrap();
    let [said, error] = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap());
    assert!(output.status.success() && error.is_empty() && said.lines().count() == 2, "{error}");
    let public = said.lines().next().unwrap().strip_prefix("public ").unwrap().to_owned();
    (File::new(&said), public)
}

/// Returns the endpoint and the key of a `listening` line, in the form that `--connect` takes.
fn endpoint(listening: &serde_json::Value) -> String {
    format!("{}#{}", text(&listening["endpoint"]), text(&listening["key"]))
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn clients_with_allowed_keys_are_served_and_other_clients_report_why_they_are_refused() {
    let ((own, _), (known, public), (other, other_public)) = (keys(), keys(), keys());
    let allowed = File::new(&format!("{public} trader\n"));
    let mut server = Node::start(&format!(
        "server --channel orders --bind tcp://127.0.0.1:0 --rid gateway --echo --keys {} --allow {}",
        own.path(),
        allowed.path()
    ));
    let at = endpoint(&server.next("listening"));
    let client = |rid: &str, file: &File| {
        Node::client(rid, &at, &format!("--request hello --every 20 --keys {}", file.path()))
    };
    let mut trader = client("trader", &known);
    assert_eq!(trader.next("completed")["outcome"], "Reply");
    let mut thief = client("thief", &known);
    assert_eq!(thief.next("refused")["reason"], "identityMismatch");
    let mut stranger = client("stranger", &other);
    assert_eq!(stranger.next("refused")["reason"], "KeyRefused");
    assert!(server.next("denied")["keys_refused"].as_u64() > Some(0));
    // The list changes while all processes run. `trader` is lost, and `stranger` is admitted.
    allowed.say(&format!("{other_public} stranger ops\n\n{other_public}\n"));
    server.command(&format!("allow {}", allowed.path()));
    assert!(server.complaint().contains("twice"));
    allowed.say(&format!("{other_public}\n"));
    server.command(&format!("allow {}", allowed.path()));
    let lost = server.next("lost");
    assert_eq!((&lost["reason"], &lost["rid"]), (&"KeyRevoked".into(), &"trader".into()));
    assert_eq!(stranger.next("completed")["outcome"], "Reply");
    // `trader` changes to the key of `stranger`, which is allowed.
    trader.command(&format!("keys {}", other.path()));
    trader.next("ready");
    let snapshot = server.snapshot();
    assert!(snapshot["counters"]["keys_refused"].as_u64() > Some(0), "{snapshot}");
    let connections = snapshot["connections"].as_array().unwrap();
    assert!(connections.iter().all(|each| each["key"] == other_public.as_str()), "{snapshot}");
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn a_mesh_and_a_fanout_channel_work_with_keys() {
    let ((a, a_public), (b, b_public)) = (keys(), keys());
    let allowed = File::new(&format!("{a_public} a\n{b_public} b\n"));
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let mut first = Node::start(&format!(
        "mesh --mesh lobby --rid a {lanes} --serve matches --echo --keys {} --allow {}",
        a.path(),
        allowed.path()
    ));
    let at = endpoint(&first.next("listening"));
    let mut second = Node::start(&format!(
        "mesh --mesh lobby --rid b --connect {at} --request matches=hello --every 20 --keys {}",
        b.path()
    ));
    assert_eq!(second.next("completed")["parts"], serde_json::json!(["hello"]));

    let allowed = File::new(&b_public);
    let (_publisher, plain) = Node::publisher(&format!(
        "--publish EUR=1.1 --every 20 --keys {} --allow {}",
        a.path(),
        allowed.path()
    ));
    let at = format!("{plain}#{a_public}");
    let mut subscriber = Node::subscriber(&[&at], &format!("--subscribe EUR --keys {}", b.path()));
    assert_eq!(subscriber.next("published")["parts"], serde_json::json!(["1.1"]));
    let mut open = Node::subscriber(&[&plain], "--subscribe EUR");
    let refused = open.next("refused");
    assert!(refused["reason"] == "KeysWanted" || refused["reason"] == "NotZeroMq", "{refused}");
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn an_allow_list_is_read_again_at_sighup() {
    let ((own, own_public), (known, public)) = (keys(), keys());
    let allowed = File::new(&public);
    let mut server = Node::start(&format!(
        "server --channel orders --bind tcp://127.0.0.1:0 --keys {} --allow {}",
        own.path(),
        allowed.path()
    ));
    let at = endpoint(&server.next("listening"));
    let _trader = Node::client("trader", &at, &format!("--keys {}", known.path()));
    server.next("ready");
    allowed.say(&own_public);
    server.signal(Signal::HUP);
    assert_eq!(server.next("lost")["reason"], "KeyRevoked");
}
