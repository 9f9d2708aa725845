//! TLS, client certificates and passwords.

use std::fs;
use std::process::Command;

use wakeful_etcd::{Options, Pem, TlsError};
use wakeful_testkit::s;

use crate::server::{Etcd, text};
use crate::{Host, LEASE_S, options, pass, patient, until};

/// Two authorities, `ca` and `other`, and what they have signed.
struct Certificates(tempfile::TempDir);

impl Certificates {
    fn new(etcd: &Etcd) -> Self {
        let all = Self(tempfile::tempdir().unwrap());
        let leaf = "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth";
        let by = |ca: &str| format!("-CA {ca}.pem -CAkey {ca}.key {leaf}");
        let member = format!("{} -addext subjectAltName=IP:{},DNS:member", by("ca"), etcd.address.ip());
        let kinds =
            [("ca", ""), ("other", ""), ("member", &member), ("shop", &by("ca")), ("root", &by("ca"))];
        for (name, kind) in kinds.into_iter().chain([("stranger", &*by("other"))]) {
            all.make(name, kind);
        }
        all
    }

    fn make(&self, name: &str, kind: &str) {
        let words = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem {kind}"
        );
        let made = Command::new("openssl").args(words.split_whitespace()).current_dir(&self.0).output();
        assert!(made.as_ref().expect("this test needs openssl").status.success(), "{made:?}");
    }

    fn path(&self, file: &str) -> String {
        text(&self.0.path().join(file)).into()
    }

    fn pem(&self, file: &str) -> Pem {
        Pem::read(self.path(file)).unwrap()
    }

    fn start(&self, etcd: &mut Etcd, wants_certificates: bool) {
        let flag = |(flag, file): (&str, &str)| format!("--{flag}={}", self.path(file));
        etcd.flags.extend([("cert-file", "member.pem"), ("key-file", "member.key")].map(flag));
        if wants_certificates {
            etcd.flags.extend([flag(("trusted-ca-file", "ca.pem")), "--client-cert-auth".into()]);
        }
        etcd.client_flags.extend([("cacert", "ca.pem"), ("cert", "root.pem"), ("key", "root.key")].map(flag));
        etcd.start();
    }

    fn trusting(&self, etcd: &Etcd) -> Options {
        options(&etcd.url()).authorities(self.pem("ca.pem")).unwrap()
    }

    fn showing(&self, etcd: &Etcd, name: &str) -> Options {
        self.trusting(etcd)
            .certificate(self.pem(&format!("{name}.pem")), self.pem(&format!("{name}.key")))
            .unwrap()
    }
}

/// Lets the user `shop` use the folder of the channel, and nothing else.
fn require_users(etcd: &Etcd) {
    for words in [
        "user add root:top",
        "user add shop:pa$$wörd",
        "role add shop",
        "role grant-permission shop --prefix readwrite /wakeful/servers/orders/",
        "user grant-role shop shop",
        "auth enable",
    ] {
        etcd.ask(&words.split(' ').collect::<Vec<_>>());
    }
}

/// Checks that a server comes and goes.
fn works(options: &Options) {
    let options = patient(options.clone());
    let mut hosts = vec![Host::client_with(&options), Host::server_with(&options, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 1);
    hosts.pop();
    until(&mut hosts, |hosts| hosts[0].intents() == 0);
    assert_eq!(hosts[0].notices, ["etcd is available"]);
}

#[track_caller]
fn is_denied(options: &Options, words: &str) {
    let mut hosts = [Host::client_with(options)];
    until(&mut hosts, |hosts| hosts[0].told("denies access") == 1 && hosts[0].is_degraded());
    assert!(hosts[0].notices.last().unwrap().contains(words), "{:?}", hosts[0].notices);
}

#[test]
#[ignore = "needs etcd"]
fn under_tls_a_member_must_have_its_name_from_a_trusted_authority() {
    let mut etcd = Etcd::stopped();
    let (all, address) = (Certificates::new(&etcd), etcd.address);
    all.start(&mut etcd, false);
    let named =
        |url| options(url).authorities(all.pem("ca.pem")).unwrap().resolver(move |_, _| Ok(vec![address]));
    works(&all.trusting(&etcd));
    works(&named("etcds://member"));
    is_denied(&named("etcds://impostor"), "not valid for name");
    is_denied(&options(&etcd.url()).authorities(all.pem("other.pem")).unwrap(), "UnknownIssuer");
    is_denied(&options(&format!("etcds://{address}")), "UnknownIssuer");

    let plain = Etcd::new();
    let mut hosts = [Host::client(&etcd.url()), Host::client_with(&all.trusting(&plain))];
    until(&mut hosts, |hosts| {
        hosts.iter().all(|host| host.told("TLS") > 0 && host.told("is available") == 0)
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_member_is_refused_if_its_chain_is_tangled() {
    let mut etcd = Etcd::stopped();
    let all = Certificates::new(&etcd);
    let mut chain = fs::read(all.path("member.pem")).unwrap();
    for _ in 0..3 {
        all.make("namesake", "-CA ca.pem -CAkey ca.key");
        chain.extend(fs::read(all.path("namesake.pem")).unwrap());
    }
    fs::write(all.path("member.pem"), chain).unwrap();
    all.start(&mut etcd, false);
    is_denied(&all.trusting(&etcd), "BadEncoding");
}

#[test]
#[ignore = "needs etcd"]
fn a_member_is_refused_if_its_issuer_may_not_sign_certificates() {
    let mut etcd = Etcd::stopped();
    let all = Certificates::new(&etcd);
    let leaf = format!("-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{}", etcd.address.ip());
    all.make("service", "-CA ca.pem -CAkey ca.key -addext keyUsage=digitalSignature");
    all.make("member", &format!("-CA service.pem -CAkey service.key {leaf}"));
    let chain = ["member.pem", "service.pem"].map(|file| fs::read(all.path(file)).unwrap()).concat();
    fs::write(all.path("member.pem"), chain).unwrap();
    // etcdctl refuses this chain, too.
    etcd.client_flags.push("--insecure-skip-tls-verify".into());
    all.start(&mut etcd, false);
    is_denied(&all.trusting(&etcd), "UnknownIssuer");
    is_denied(&options(&etcd.url()).authorities(all.pem("service.pem")).unwrap(), "UnknownIssuer");
}

#[test]
#[ignore = "needs etcd"]
fn a_member_may_be_trusted_by_its_own_self_signed_certificate() {
    // Without the extension, openssl marks it as an authority.
    for kind in ["-addext basicConstraints=CA:FALSE", ""] {
        let mut etcd = Etcd::stopped();
        let all = Certificates::new(&etcd);
        all.make("member", &format!("{kind} -addext subjectAltName=IP:{}", etcd.address.ip()));
        fs::copy(all.path("member.pem"), all.path("ca.pem")).unwrap();
        all.start(&mut etcd, false);
        works(&all.trusting(&etcd));
        is_denied(&options(&etcd.url()).authorities(all.pem("other.pem")).unwrap(), "UnknownIssuer");
    }
}

#[test]
#[ignore = "needs a recent etcd"]
fn entries_stay_where_etcd_checks_the_token_of_a_keep_alive_and_its_proxy_passes_none() {
    let mut etcd = Etcd::recent();
    let all = Certificates::new(&etcd);
    etcd.flags.push(format!("--auth-token=jwt,priv-key={},sign-method=ES256,ttl=3s", all.path("ca.key")));
    etcd.start();
    let proxy = etcd.proxy();
    require_users(&etcd);
    let [near, far] = [&etcd, &proxy].map(|at| options(&at.url()).password("shop", "pa$$wörd"));
    let mut hosts =
        vec![Host::client_with(&near), Host::server_with(&near, "a", 1), Host::server_with(&far, "b", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 2);
    pass(&mut hosts, 2 * LEASE_S + 2);
    assert_eq!((hosts[0].ready, hosts[0].lost), (2, 0), "{:?}", hosts[2].notices);
    assert_eq!(hosts[0].notices, ["etcd is available"]);
    assert_eq!(hosts[1].notices, ["this host is registered", "etcd is available"]);
    assert_eq!((hosts[2].notices.len(), hosts[2].told("registers anew")), (3, 1), "{:?}", hosts[2].notices);
    hosts.truncate(1);
    assert_eq!(etcd.ask(&["--user=root:top", "get", "--prefix", "/wakeful"]), "");
}

#[test]
#[ignore = "needs etcd"]
fn a_client_certificate_names_the_user_and_may_be_renewed_in_its_files() {
    let mut etcd = Etcd::stopped();
    let all = Certificates::new(&etcd);
    all.start(&mut etcd, true);
    require_users(&etcd);
    works(&all.showing(&etcd, "shop"));
    works(&all.showing(&etcd, "member").password("shop", "pa$$wörd"));
    is_denied(&all.showing(&etcd, "member"), "permission denied");
    is_denied(&all.trusting(&etcd), "ertificate");

    let mut hosts = [Host::client_with(&all.showing(&etcd, "stranger"))];
    until(&mut hosts, |hosts| hosts[0].told("denies access") == 1);
    // For a while the two files do not match.
    fs::copy(all.path("shop.pem"), all.path("stranger.pem")).unwrap();
    pass(&mut hosts, 1);
    fs::copy(all.path("shop.key"), all.path("stranger.key")).unwrap();
    until(&mut hosts, |hosts| hosts[0].told("is available") == 1);
    assert_eq!(hosts[0].told("crashed"), 0);
}

#[test]
#[ignore = "needs etcd"]
fn etcd_accepts_a_client_whose_files_are_utf16_on_one_line_with_the_authority_first() {
    let mut etcd = Etcd::stopped();
    let all = Certificates::new(&etcd);
    all.start(&mut etcd, true);
    let saved = |files: &[&str]| {
        let text: String = files.iter().map(|file| fs::read_to_string(all.path(file)).unwrap()).collect();
        let text = format!("\u{feff}{}", text.replace('\n', " "));
        Pem::new(text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
    };
    let trusting = options(&etcd.url()).authorities(saved(&["other.pem", "ca.pem"])).unwrap();
    works(&trusting.certificate(saved(&["ca.pem", "shop.pem"]), saved(&["shop.key"])).unwrap());
}

#[test]
#[ignore = "needs etcd"]
fn a_password_works_before_etcd_asks_for_it_and_after_each_token_has_expired() {
    let mut etcd = Etcd::stopped();
    etcd.flags.push("--auth-token-ttl=1".into());
    etcd.start();
    let shop = options(&etcd.url()).password("shop", "pa$$wörd");
    // The proxy passes on etcd's words for a failure, but not its code.
    let proxy = etcd.proxy();
    let [near, far] =
        [&etcd, &proxy].map(|at| options(&at.url()).password("shop", "pa$$wörd").lease_time(s(25)));
    let mut hosts = vec![Host::client_with(&far), Host::server_with(&near, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 1);
    require_users(&etcd);
    until(&mut hosts, |_| {
        std::thread::sleep(s(1) / 4);
        etcd.count(|line| line.contains(r#"handled_total{grpc_code="Unauthenticated""#)) >= 3
    });
    hosts.pop();
    until(&mut hosts, |hosts| hosts[0].intents() == 0);
    assert_eq!(hosts[0].notices, ["etcd is available"]);

    works(&shop);
    is_denied(&shop.password("shop", "wrong"), "invalid user ID or password");
    is_denied(&options(&etcd.url()), "user name is empty");
    is_denied(
        &options(&format!("{}/elsewhere", etcd.url())).password("shop", "pa$$wörd"),
        "permission denied",
    );
}

#[test]
#[ignore = "needs openssl"]
fn certificates_may_be_untidy_and_wrong_ones_are_refused_at_once() {
    let etcd = Etcd::stopped();
    let all = Certificates::new(&etcd);
    let [chain, key] = ["shop.pem", "shop.key"].map(|file| fs::read_to_string(all.path(file)).unwrap());
    let outcome =
        |chain: &str, key: &str| options(&etcd.url()).certificate(Pem::new(chain), Pem::new(key)).err();
    let both = format!("\u{feff}{key}subject=shop\n{chain}").replace('\n', " \r\n  ");
    assert_eq!(outcome(&both, &both), None);
    assert_eq!(outcome(&key, &chain), Some(TlsError::Certificate));
    assert_eq!(outcome(&chain[..200], &key), Some(TlsError::Certificate));
    assert_eq!(outcome(&chain, ""), Some(TlsError::Key));
    assert_eq!(outcome(&chain, &fs::read_to_string(all.path("root.key")).unwrap()), Some(TlsError::Mismatch));
    let empty = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    assert_eq!(outcome(empty, &key), Some(TlsError::Certificate));
    assert_eq!(options(&etcd.url()).authorities(Pem::new(empty)), Err(TlsError::Certificate));
    assert_eq!(Pem::read("/dev/zero").unwrap_err().kind(), std::io::ErrorKind::FileTooLarge);
}
