//! What a trusted certificate may vouch for, and chains and lists that are large.

use std::process::Command;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType,
};
use wakeful::{Failure, Server, Tls, TlsFailure};
use wakeful_testkit::tls::{Authority, Issued, named, self_signed};
use wakeful_testkit::{Node, any, channel, rid};

use super::{outcome, serving, under};

const HERE: &str = "127.0.0.1";

fn meet(server: &Tls, client: &Tls, rid: &str) -> (Result<(), Failure>, [Node; 2]) {
    let (mut server, at) = serving(under(server));
    let mut client = under(client).dialling(rid, &at);
    (outcome(&mut server, &mut client), [server, client])
}

fn issued_by(issuer: &Issuer<'_, KeyPair>, params: &CertificateParams) -> Issued {
    let key = KeyPair::generate().unwrap();
    Issued { chain: params.signed_by(&key, issuer).unwrap().pem(), key: key.serialize_pem() }
}

#[test]
fn a_trusted_certificate_that_is_no_authority_vouches_only_for_itself() {
    let (ours, mut params, key) = (Authority::new("ours"), named(&["guest"]), KeyPair::generate().unwrap());
    params.is_ca = IsCa::ExplicitNoCa;
    let guest = Issued { chain: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() };
    let server = ours.issue(&[HERE]).shown().authorities(&guest.chain).unwrap().require_rid();
    assert_eq!(meet(&server, &guest.trusting(&ours), "guest").0, Ok(()));
    let other = issued_by(&Issuer::new(params, key), &named(&["admin"]));
    assert_eq!(meet(&server, &other.trusting(&ours), "admin").0, Err(Failure::Tls(TlsFailure::OwnUntrusted)));
}

/// Returns the request for a certificate with `CA:TRUE`.
pub(super) fn authority(
    name: &str,
    usages: &[KeyUsagePurpose],
    below: BasicConstraints,
) -> CertificateParams {
    let mut params = named(&[name, HERE]);
    (params.is_ca, params.key_usages) = (IsCa::Ca(below), usages.to_vec());
    params
}

/// Lets each of these issue the next, and the last one a certificate for `admin`. Returns the first, which is
/// self-signed, and the chain of `admin`.
pub(super) fn descend(issuers: &[CertificateParams]) -> (Issued, Issued) {
    let key = KeyPair::generate().unwrap();
    let root = Issued { chain: issuers[0].self_signed(&key).unwrap().pem(), key: key.serialize_pem() };
    let (mut last, mut chain) = (root.clone(), String::new());
    for (issuer, params) in issuers.iter().zip(issuers[1..].iter().chain([&named(&["admin", HERE])])) {
        last = issued_by(&Issuer::from_params(issuer, KeyPair::from_pem(&last.key).unwrap()), params);
        chain.insert_str(0, &last.chain);
    }
    (root, Issued { chain, key: last.key })
}

/// Returns lines of issuers, from the trusted one down, and whether each may issue (RFC 5280, 4.2.1.3 and 4.2.1.9).
fn lines_of_issuers() -> Vec<(&'static str, Vec<CertificateParams>, bool)> {
    use BasicConstraints::{Constrained, Unconstrained};
    use KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
    let with = |name, usages: &[_]| authority(name, usages, Unconstrained);
    let (root, service) = (|| with("root", &[]), || with("service", &[DigitalSignature]));
    let limited = |length| authority("root", &[KeyCertSign], Constrained(length));
    let mut bare = CertificateParams::default();
    bare.distinguished_name.push(rcgen::DnType::CommonName, "bare");
    vec![
        ("no key usage", vec![root(), with("middle", &[])], true),
        (
            "keyCertSign",
            vec![with("root", &[KeyCertSign]), with("middle", &[DigitalSignature, KeyCertSign])],
            true,
        ),
        ("a trusted service", vec![service()], false),
        ("a trusted signer of revocations", vec![with("root", &[CrlSign])], false),
        ("a trusted service above an authority", vec![service(), with("middle", &[KeyCertSign])], false),
        ("an issued service", vec![root(), service()], false),
        ("an issued service above an authority", vec![root(), service(), with("low", &[])], false),
        ("version 3 without extensions", vec![bare], false),
        ("no authority below pathlen 0", vec![limited(0)], true),
        ("an authority below pathlen 0", vec![limited(0), with("middle", &[])], false),
        ("an authority below pathlen 1", vec![limited(1), with("middle", &[])], true),
    ]
}

#[test]
fn a_chain_counts_only_if_each_issuer_may_issue_whichever_side_shows_it() {
    let (ours, refused) = (Authority::new("ours"), |why| Err(Failure::Tls(why)));
    for (case, issuers, is_valid) in lines_of_issuers() {
        let (root, admin) = descend(&issuers);
        let judge = ours.issue(&["judge", HERE]).shown().authorities(root.chain).unwrap().require_rid();
        let at_listener = meet(&judge, &admin.trusting(&ours), "admin").0;
        assert_eq!(at_listener, if is_valid { Ok(()) } else { refused(TlsFailure::OwnUntrusted) }, "{case}");
        let mut server = under(&admin.shown());
        let bound = server.engine.serve(Server::new(channel(), rid("admin"), any())).unwrap();
        let mut client = under(&judge).dialling("judge", &(&bound).try_into().unwrap());
        let at_dialler = outcome(&mut server, &mut client);
        assert_eq!(
            at_dialler,
            if is_valid { Ok(()) } else { refused(TlsFailure::UnknownAuthority) },
            "{case}"
        );
    }
}

#[test]
#[ignore = "needs openssl"]
fn openssl_agrees_on_which_issuers_may_issue() {
    let folder = tempfile::tempdir().unwrap();
    for (case, issuers, is_valid) in lines_of_issuers() {
        let (root, admin) = descend(&issuers);
        std::fs::write(folder.path().join("root"), root.chain).unwrap();
        std::fs::write(folder.path().join("admin"), admin.chain).unwrap();
        let words = ["verify", "-CAfile", "root", "-untrusted", "admin", "admin"];
        let output = Command::new("openssl").args(words).current_dir(&folder).output().unwrap();
        assert_eq!(output.status.success(), is_valid, "{case}: {output:?}");
    }
}

#[test]
fn a_self_signed_certificate_that_may_not_issue_is_still_trusted_for_itself() {
    let usages = [KeyUsagePurpose::DigitalSignature];
    let (own, _) = descend(&[authority("service", &usages, BasicConstraints::Unconstrained)]);
    let both = own.shown().authorities(&own.chain).unwrap();
    assert_eq!(meet(&both.clone().require_rid(), &both, "service").0, Ok(()));
}

#[test]
fn a_peer_is_untrusted_once_its_authority_may_no_longer_issue() {
    let (ours, key) = (Authority::new("ours"), KeyPair::generate().unwrap());
    let [may, may_not] = [KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature]
        .map(|usage| authority("root", &[usage], BasicConstraints::Unconstrained));
    let trusting = |all: &[&CertificateParams]| {
        let all: String = all.iter().map(|params| params.self_signed(&key).unwrap().pem()).collect();
        ours.issue(&[HERE]).shown().authorities(all).unwrap()
    };
    let admin = named(&["admin"]);
    let admin =
        issued_by(&Issuer::from_params(&may, KeyPair::from_pem(&key.serialize_pem()).unwrap()), &admin);
    let (outcome, [mut server, _client]) = meet(&trusting(&[&may]), &admin.trusting(&ours), "admin");
    server.engine.set_tls(trusting(&[&may_not, &may])).unwrap();
    assert_eq!((outcome, server.engine.close_untrusted()), (Ok(()), 0));
    server.engine.set_tls(trusting(&[&may_not])).unwrap();
    assert_eq!(server.engine.close_untrusted(), 1);
}

#[test]
fn the_key_usage_of_a_self_signed_certificate_counts() {
    let (ours, mut params) = (Authority::new("ours"), named(&["client"]));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let own = self_signed(params);
    let server = ours.issue(&[HERE]).shown().authorities(&own.chain).unwrap();
    assert!(matches!(meet(&server, &own.trusting(&ours), "client").0, Err(Failure::Tls(_))));
}

#[test]
fn the_name_constraint_of_an_authority_holds_for_rids() {
    let (ours, mut params, key) =
        (Authority::new("ours"), named(&["team.example"]), KeyPair::generate().unwrap());
    let permitted_subtrees = vec![GeneralSubtree::DnsName("team.example".into())];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
    let team = params.self_signed(&key).unwrap().pem();
    let server = ours.issue(&[HERE]).shown().authorities(team).unwrap().require_rid();
    let mut member = named(&["a.team.example"]);
    member.subject_alt_names.push(SanType::URI("admin".try_into().unwrap()));
    let member = issued_by(&Issuer::new(params, key), &member).trusting(&ours);
    assert_eq!(meet(&server, &member, "a.team.example").0, Ok(()));
    assert!(meet(&server, &member, "admin").0.is_err());
}

#[test]
fn a_listener_that_lacks_the_newly_expected_name_is_untrusted() {
    let ours = Authority::new("ours");
    let expecting = |name| ours.member("client").server_name(name).unwrap();
    let (outcome, [_server, mut client]) = meet(&ours.member("old"), &expecting("old"), "client");
    client.engine.set_tls(expecting("new")).unwrap();
    assert_eq!((outcome, client.engine.close_untrusted()), (Ok(()), 1));
}

#[test]
#[ignore = "computes long"]
fn a_listener_may_have_more_authorities_than_a_handshake_can_name() {
    let ours = Authority::new("ours");
    let others =
        (0..1_500).map(|number| Authority::new(&format!("device-{number:05}.fleet.example.com")).pem);
    let all: String = others.chain([ours.pem.clone()]).collect();
    let server = ours.issue(&[HERE]).shown().authorities(all).unwrap();
    assert_eq!(meet(&server, &ours.member("client"), "client").0, Ok(()));
}

/// The search for a path through many certificates of one subject would hold the loop for seconds.
#[test]
fn a_chain_may_have_ten_further_certificates_and_two_of_one_subject() {
    let ours = Authority::new("ours");
    for (count, subjects, is_taken) in [(10, 5, true), (11, 11, false), (3, 1, false)] {
        let mut own = ours.issue(&["client"]);
        own.chain
            .extend((0..count).map(|number| Authority::new(&format!("other {}", number % subjects)).pem));
        let server = ours.issue(&[HERE]).trusting(&ours);
        assert_eq!(
            meet(&server, &own.trusting(&ours), "client").0.is_ok(),
            is_taken,
            "{count} of {subjects}"
        );
    }
}
