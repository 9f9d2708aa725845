//! The command under TLS, and peers that share no code with it: OpenSSL's tools and Python's `ssl`.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;
use wakeful_harness::Process;
use wakeful_testkit::python::python;
use wakeful_testkit::tls::{Authority, expired, named};

use super::call::{command, times_out};
use super::process::Node;

/// A folder of certificates and keys.
struct Folder(TempDir);

impl Folder {
    /// Writes an authority, and what it has issued for `orders` and `trader`.
    fn of(authority: &Authority) -> Self {
        let folder = Self(TempDir::new().unwrap());
        folder.renew(authority);
        folder
    }

    fn renew(&self, authority: &Authority) {
        self.write("ca.pem", &authority.pem);
        for name in ["orders", "trader"] {
            let issued = authority.issue(&[name, "127.0.0.1"]);
            self.write(&format!("{name}.pem"), &issued.chain);
            self.write(&format!("{name}.key"), &issued.key);
        }
    }

    /// Runs the commands with which the manual begins.
    fn of_the_manual() -> Self {
        let manual = include_str!("../../../docs/security.md");
        let folder = Self(TempDir::new().unwrap());
        folder.shell(manual.split("```sh\n").nth(1).unwrap().split("```").next().unwrap());
        folder
    }

    fn shell(&self, script: &str) {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }

    fn flags(&self, name: &str) -> String {
        format!("--tls-cert {0}/{name}.pem --tls-key {0}/{name}.key --tls-ca {0}/ca.pem", self.path())
    }

    /// Runs the command to its end. Returns its exit code, and all that it has printed.
    fn run(&self, flags: &str) -> (i32, String) {
        let Output { status, stdout, stderr } = command(flags).current_dir(&self.0).output().unwrap();
        (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    /// Asks as `trader`.
    fn request(&self, to: &str) -> (i32, String) {
        self.run(&format!("request {to} --timeout 60000 {} hello", self.flags("trader")))
    }

    fn server(&self, more: &str) -> (Node, String) {
        let server =
            "server --channel orders --bind tcp://127.0.0.1:0 --rid gateway --transport direct --echo";
        Node::listening(&format!("{server} {} {more}", self.flags("orders")))
    }

    fn sessions(&self, scheme: &str) -> (Node, String) {
        let flags = format!(
            "sessions --channel players --bind {scheme}://127.0.0.1:0 --echo {}",
            self.flags("orders")
        );
        Node::listening(&flags)
    }
}

fn port(endpoint: &str) -> &str {
    endpoint.rsplit_once(':').unwrap().1
}

#[test]
fn a_node_reloads_its_files_and_keeps_its_peers_until_it_closes_the_untrusted() {
    let ours = Authority::new("ours");
    let (here, there) = (Folder::of(&ours), Folder::of(&ours));
    let (mut server, at) = here.server("--tls-require-rid");
    let mut client = Node::client(
        "trader",
        &at,
        &format!("--transport direct --request hi --every 20 {}", there.flags("trader")),
    );
    assert_eq!(server.next("ready")["tls_names"], json!(["trader", "127.0.0.1"]));

    here.write("orders.key", &ours.issue(&["other"]).key);
    server.command("reload");
    assert!(server.complaint().ends_with("orders.key: the key does not belong to the certificate"));
    let new = Authority::new("new");
    here.renew(&new);
    server.command("reload");
    server.next("reloaded");
    server.next("request");
    assert!(server.all("lost").is_empty());
    server.command("close-untrusted");
    assert_eq!(server.next("untrusted")["closed"], 1);
    assert_eq!(server.next("lost")["reason"], "Untrusted");
    assert_eq!(client.next("refused")["reason"], "tlsUnknownAuthority");
    assert!(server.next("denied")["tls_failures"].as_u64() > Some(0));
    there.renew(&new);
    client.command("reload");
    server.next("ready");
}

#[test]
fn a_request_takes_the_direct_transport_by_itself_and_says_what_it_lacks() {
    let folder = Folder::of(&Authority::new("ours"));
    let (_server, at) = folder.server("");
    assert_eq!(folder.request(&format!("--channel orders --connect {at}")), (0, "hello\n".into()));
    let flags = format!("request --channel orders --connect {at} --tls-ca {}/ca.pem hello", folder.path());
    times_out(&flags, "give --tls-cert");
}

#[test]
fn bad_files_and_flags_give_one_error_line_and_exit_code_2() {
    let folder = Folder::of(&Authority::new("ours"));
    let (server, own) =
        ("server --channel c --bind tcp://127.0.0.1:0", "--tls-cert orders.pem --tls-key orders.key");
    for (flags, why) in [
        (
            format!("{server} --tls-cert orders.key --tls-key orders.pem"),
            "orders.key and orders.pem: the certificate file",
        ),
        (format!("{server} --tls-cert orders.pem"), "no private key"),
        (format!("{server} {own} --tls-ca orders.key"), "orders.key: the authorities file"),
        (format!("{server} {own} --tls-ca nowhere"), "nowhere: No such file"),
        (format!("{server} --tls-key orders.key"), "--tls-cert"),
        (format!("{server} --tls-ca ca.pem"), "give --tls-cert"),
        (format!("{server} {own} --transport libzmq"), "--transport direct"),
        (format!("sessions --channel c --bind tcp://127.0.0.1:0 {own}"), "tls:// or wss://"),
        ("sessions --channel c --bind wss://127.0.0.1:0".into(), "give --tls-cert"),
        (format!("ping --channel c --connect tcp://127.0.0.1:1 {own}"), "give --tls-ca"),
    ] {
        let (code, said) = folder.run(&flags);
        assert!(code == 2 && said.lines().count() == 1 && said.contains(why), "{flags}: {code}, {said}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn keys_of_each_kind_and_form_that_openssl_writes_work_or_are_refused_with_their_cause() {
    let folder = Folder::of_the_manual();
    let signed = "openssl req -x509 -key orders.key -CA ca.pem -CAkey ca.key -subj /CN=orders -out orders.pem \
                  -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    for key in [
        "genrsa -traditional -out orders.key 2048",
        "genpkey -algorithm RSA -out orders.key",
        "ecparam -genkey -name prime256v1 -out orders.key",
        "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out orders.key",
        "genpkey -algorithm ED25519 -out orders.key",
    ] {
        folder.shell(&format!("openssl {key}; {signed}"));
        let (_server, at) = folder.server("");
        assert_eq!(
            folder.request(&format!("--channel orders --connect {at}")),
            (0, "hello\n".into()),
            "{key}"
        );
    }
    let own = "-inkey trader.key -in trader.pem";
    for (script, why) in [
        ("pkey -in trader.key -aes256 -passout pass:word -out x.key".into(), "encrypted"),
        ("ec -in trader.key -aes256 -passout pass:word -out x.key".into(), "encrypted"),
        ("pkey -in trader.key -outform DER -out x.key".into(), "not PEM"),
        (format!("pkcs12 -export {own} -passout pass: -out x.key"), "not PEM"),
        ("genrsa -out x.key 1024".into(), "unsupported kind"),
        ("ecparam -genkey -name secp521r1 -out x.key".into(), "unsupported kind"),
    ] {
        folder.shell(&format!("openssl {script}"));
        let (code, said) =
            folder.run("server --channel c --bind tcp://127.0.0.1:0 --tls-cert trader.pem --tls-key x.key");
        assert!(code == 2 && said.contains(why), "{script}: {said}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn s_client_verifies_a_session_listener_and_gets_its_response_and_an_orderly_end() {
    let folder = Folder::of_the_manual();
    let (mut node, at) = folder.sessions("tls");
    let flags = "s_client -quiet -verify_return_error -verify_hostname orders -CAfile ca.pem -cert trader.pem -key trader.key";
    for version in ["-tls1_2", "-tls1_3"] {
        let mut client = Command::new("openssl");
        client
            .args(flags.split(' '))
            .args([version, "-connect", &at["tls://".len()..]])
            .current_dir(&folder.0);
        let client = Process::piped(client.stderr(Stdio::piped()));
        // A request, and then bytes at which the listener closes.
        let input = b"\0\x0E\0\0\0\x05\xF2\x02\0\x01\0\0\0\0\0\0\0\x01\x01mhello\0\x01\xFF\xFF\xFF\xFF?";
        client.stdin.as_ref().unwrap().write_all(input).unwrap();
        assert_eq!(node.next("session_opened")["tls_names"][0], "trader");
        let output = client.output();
        assert!(output.status.success() && output.stdout.windows(5).any(|it| it == b"hello"), "{output:?}");
    }
}

#[test]
#[ignore = "needs openssl and python3"]
fn python_dials_each_kind_of_listener_and_answers_a_session_dialler() {
    let folder = Folder::of_the_manual();
    let peer = |arguments: [&str; 3]| {
        let mut command = python();
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/foreign/tls_peer.py"));
        command.args([arguments[0], arguments[1], folder.path(), arguments[2]]);
        command
    };
    let listeners =
        [("tls", folder.sessions("tls")), ("wss", folder.sessions("wss")), ("zmtp", folder.server(""))];
    for version in ["1.2", "1.3"] {
        for (mode, (_, at)) in &listeners {
            assert!(peer([mode, port(at), version]).status().unwrap().success(), "{mode} {version}");
        }
        let mut listener = Process::piped(&mut peer(["listen", "0", version]));
        let port = listener.line().unwrap();
        assert_eq!(
            folder.request(&format!("--session --connect tls://localhost:{port}")),
            (0, "HELLO\n".into())
        );
        assert!(listener.wait().unwrap().success());
    }
}

#[test]
fn a_node_takes_new_files_at_sighup_or_when_they_change_and_warns_of_an_expired_one() {
    for flag in ["", "--watch-files"] {
        let folder = Folder::of(&Authority::new("old"));
        let ((mut server, at), new) = (folder.server(flag), Authority::new("new"));
        let tell = |server: &Node| flag.is_empty().then(|| server.signal(Signal::HUP));
        let stale = new.sign(&expired(named(&["127.0.0.1"])));
        folder.write("orders.key", &stale.key);
        tell(&server);
        assert!(server.complaint().starts_with("not reloaded: "));
        folder.write("orders.pem", &stale.chain);
        tell(&server);
        assert!(
            server.complaint().starts_with("warning: ClientServer orders: its own certificate has expired")
        );
        server.next("reloaded");
        folder.renew(&new);
        tell(&server);
        server.next("reloaded");
        assert_eq!(folder.request(&format!("--channel orders --connect {at}")), (0, "hello\n".into()));
    }
}

#[test]
#[ignore = "needs openssl and Java's keytool"]
fn a_key_of_keytool_works_and_loading_names_an_unsupported_algorithm() {
    let folder = Folder::of_the_manual();
    let server = "server --channel orders --bind tcp://127.0.0.1:0 --for 1ms";
    let says = |flags: &str, code: i32, words: &str| {
        let said = folder.run(&format!("{server} {flags}"));
        assert!(said.0 == code && said.1.contains(words), "{flags}: {said:?}");
    };
    folder.shell(
        "new='openssl req -x509 -newkey ec -nodes -subj /CN=other -pkeyopt ec_paramgen_curve'
        $new:P-521 -keyout large.key -out large.pem; cat large.pem ca.pem > bundle.pem
        $new:P-256 -sha512 -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -keyout long.key -out long.pem",
    );
    let own = "--tls-cert orders.pem --tls-key orders.key";
    says(&format!("{own} --tls-ca large.pem"), 2, "authority uses ECDSA on P-521, which is not supported");
    says(&format!("{own} --tls-ca large.pem --tls-allow-anonymous"), 0, "uses ECDSA on P-521");
    says(&format!("{own} --tls-ca bundle.pem"), 0, "one of its authorities uses ECDSA on P-521");
    says("--tls-cert long.pem --tls-key long.key", 0, "needs ECDSA with SHA-512, which is not supported");
    for curve in ["secp256r1", "secp384r1"] {
        folder.shell(&format!(
            "keytool -genkeypair -keyalg EC -groupname {curve} -dname CN={curve} -ext san=ip:127.0.0.1 -keystore {curve} -storepass secret
            openssl pkcs12 -in {curve} -passin pass:secret -nodes -out orders.pem; cp orders.pem orders.key; cat orders.pem >> ca.pem"
        ));
        let (_server, at) = folder.server("");
        assert_eq!(folder.request(&format!("--channel orders --connect {at}")), (0, "hello\n".into()));
        says("--tls-cert trader.pem --tls-key orders.key", 2, "does not belong to the certificate");
    }
}

#[test]
fn the_probe_of_the_recipe_for_kubernetes_reaches_the_server_of_that_recipe() {
    let folder = Folder::of(&Authority::new("ours"));
    let mut commands =
        include_str!("../../../docs/deploy.md").split("command: [wakeful,").skip(1).map(|rest| {
            let flags = rest.split(']').next().unwrap().replace([',', '"'], "").replace("$(POD)", "pod");
            let flags = flags.replace("tls.", "orders.").replace(".crt", ".pem");
            flags.replace("/tls/", &format!("{}/", folder.0.path().display()))
        });
    let server = commands.next().unwrap().replace("0.0.0.0:5555", "127.0.0.1:0");
    let (_server, at) = Node::listening(&format!("{server} --transport direct"));
    let (code, said) =
        folder.run(&commands.next().unwrap().replace("tcp://127.0.0.1:5555", &at).replace("=2s", "=1m"));
    assert_eq!(code, 0, "{said}");
}
