//! Tests the `node` example with keys. If the linked libzmq has no CURVE, the tests check that the example
//! says so.

use std::process::Command;

use super::process::{Node, binary, text};

/// A temporary file. Dropping it deletes the file.
struct File(tempfile::NamedTempFile);

impl File {
    fn new(said: &str) -> Self {
        let file = Self(tempfile::NamedTempFile::new().unwrap());
        file.say(said);
        file
    }

    fn say(&self, said: &str) {
        std::fs::write(self.0.path(), said).unwrap();
    }

    fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }
}

/// Runs `node keys`. Returns a file with the new pair of keys, and the public key. Returns `None` if libzmq
/// has no CURVE.
fn keys() -> Option<(File, String)> {
    let output = Command::new(binary()).arg("keys").output().unwrap();
    let [said, error] = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap());
    if zmq::has("curve") == Some(true) {
        let public = said.lines().next().unwrap().strip_prefix("public ").unwrap().to_owned();
        assert!(output.status.success() && error.is_empty() && said.lines().count() == 2);
        return Some((File::new(&said), public));
    }
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.is_empty() && error.contains("no CURVE"), "{error}");
    None
}

/// Returns the endpoint and the key of a `listening` line, in the form that `--connect` takes.
fn endpoint(listening: &serde_json::Value) -> String {
    format!("{}#{}", text(&listening["endpoint"]), text(&listening["key"]))
}

#[test]
fn without_curve_a_node_with_keys_says_how_to_get_it() {
    if zmq::has("curve") == Some(true) {
        return;
    }
    let zeroes = "0".repeat(40);
    let file = File::new(&format!("public {zeroes}\nsecret {zeroes}\n"));
    let mut node =
        Node::start(&format!("server --channel c --bind tcp://127.0.0.1:0 --keys {}", file.path()));
    assert_eq!(node.end().code(), Some(2));
    assert!(node.complaint().contains("rustc-link-search"));
}

#[test]
fn clients_with_allowed_keys_are_served_and_other_clients_report_why_they_are_refused() {
    let (Some((own, _)), Some((known, public)), Some((other, other_public))) = (keys(), keys(), keys())
    else {
        return;
    };
    let allowed = File::new(&format!("{public} trader\n"));
    let mut server = Node::start(&format!(
        "server --channel orders --bind tcp://127.0.0.1:0 --rid gateway --echo --keys {} --allow {}",
        own.path(),
        allowed.path()
    ));
    let at = endpoint(&server.next("listening"));
    let client = |rid: &str, file: &File| {
        Node::client(rid, &at, &format!("--request hello --every 100 --keys {}", file.path()))
    };
    let mut trader = client("trader", &known);
    assert_eq!(trader.next("completed")["outcome"], "Reply");
    let mut thief = client("thief", &known);
    assert_eq!(thief.next("refused")["reason"], "identityMismatch");
    let mut stranger = client("stranger", &other);
    assert_eq!(stranger.next("refused")["reason"], "KeyRefused");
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
    server.command("snapshot");
    let snapshot = server.next("snapshot");
    assert!(snapshot["counters"]["keys_refused"].as_u64() > Some(0), "{snapshot}");
    let connections = snapshot["connections"].as_array().unwrap();
    assert!(connections.iter().all(|each| each["key"] == other_public.as_str()), "{snapshot}");
}

#[test]
fn a_mesh_and_a_fanout_channel_work_with_keys() {
    let (Some((a, a_public)), Some((b, b_public))) = (keys(), keys()) else { return };
    let allowed = File::new(&format!("{a_public} a\n{b_public} b\n"));
    let lanes = "--bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0";
    let mut first = Node::start(&format!(
        "mesh --mesh lobby --rid a {lanes} --serve matches --echo --keys {} --allow {}",
        a.path(),
        allowed.path()
    ));
    let at = endpoint(&first.next("listening"));
    let mut second = Node::start(&format!(
        "mesh --mesh lobby --rid b --connect {at} --request matches=hello --every 100 --keys {}",
        b.path()
    ));
    assert_eq!(second.next("completed")["parts"], serde_json::json!(["hello"]));

    let allowed = File::new(&b_public);
    let (_publisher, plain) = Node::publisher(&format!(
        "--publish EUR=1.1 --every 50 --keys {} --allow {}",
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
fn bad_keys_give_one_error_line_and_exit_code_2() {
    let key = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7";
    let (short, public_alone) =
        (File::new("public abc\nsecret abc\n"), File::new(&format!("public {key}\n")));
    let good = File::new(&format!("public {key}\nsecret {}\n", key.replace("rq", "qr")));
    let (strange, long) = (File::new(&format!("{key}\nnonsense\n")), File::new(&format!("{key} a b c\n")));
    let server = "server --channel c --bind tcp://127.0.0.1:0";
    let cases = [
        (format!("{server} --keys {}", short.path()), "40 characters"),
        (format!("{server} --keys {}", public_alone.path()), "begins with secret"),
        (format!("{server} --keys /nowhere"), "/nowhere"),
        (format!("{server} --keys {} --allow {}", good.path(), strange.path()), "line 2"),
        (format!("{server} --keys {} --allow {}", good.path(), long.path()), "no more"),
        (format!("{server} --allow {}", strange.path()), "line 2"),
        (format!("client --channel c --connect tcp://127.0.0.1:1#{}", &key[1..]), "has 39 characters"),
        (format!("client --channel c --connect tcp://127.0.0.1:1#~{}", &key[1..]), "character 1"),
    ];
    for (flags, why) in cases {
        let output = Command::new(binary()).args(flags.split_whitespace()).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{flags}: {said}");
        assert!(said.lines().count() == 1 && said.contains(why), "{flags}: {said}");
    }
}
