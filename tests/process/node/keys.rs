//! Tests the `node` example with keys. If the linked libzmq has no CURVE, the tests check that the example
//! says so.

use std::process::Command;

use super::call::refuses;
use super::process::{Node, binary};

/// A pair of keys that belong together.
const PAIR: &str =
    "public YWQA0wi9kyyg]Q[Yf}iYI0[uvTf[aFcalEkDU:rd\nsecret 1111111111111111111111111111111111111111";

/// A temporary file. Dropping it deletes the file.
pub struct File(tempfile::NamedTempFile);

impl File {
    pub fn new(said: &str) -> Self {
        let file = Self(tempfile::NamedTempFile::new().unwrap());
        file.say(said);
        file
    }

    pub fn say(&self, said: &str) {
        std::fs::write(self.0.path(), said).unwrap();
    }

    pub fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }
}

#[test]
#[ignore = "needs a libzmq without CURVE"]
fn without_curve_a_node_with_keys_says_how_to_get_it() {
    wakeful_testkit::transport::only_libzmq(
        "the direct transport refuses keys whether or not libzmq has CURVE",
    );
    let output = Command::new(binary()).arg("keys").output().unwrap();
    let [said, error] = [output.stdout, output.stderr].map(|said| String::from_utf8(said).unwrap());
    assert_eq!(output.status.code(), Some(1), "this test needs a libzmq without CURVE");
    assert!(said.is_empty() && error.contains("no CURVE"), "{error}");
    let file = File::new(PAIR);
    let mut node =
        Node::start(&format!("server --channel c --bind tcp://127.0.0.1:0 --keys {}", file.path()));
    assert_eq!(node.end().code(), Some(2));
    assert!(node.complaint().contains("rustc-link-search"));
}

#[test]
fn bad_keys_give_one_error_line_and_exit_code_2() {
    let key = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7";
    let (short, public_alone) =
        (File::new("public abc\nsecret abc\n"), File::new(&format!("public {key}\n")));
    let good = File::new(PAIR);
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
        refuses(&flags, 2, why);
    }
}
