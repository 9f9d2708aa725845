//! What a trusted certificate may vouch for, and chains and lists that are large.

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, SanType,
};
use wakeful::{Failure, Tls, TlsFailure};
use wakeful_testkit::Node;
use wakeful_testkit::tls::{Authority, Issued, named, self_signed};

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
