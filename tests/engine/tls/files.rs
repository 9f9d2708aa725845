//! PEM files as people have them.

use wakeful::{SessionListener, Tls, TlsError};
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::tls::{Authority, Issued, SAVED_FORMS, expired, named, self_signed};
use wakeful_testkit::{channel, s};

use super::{client, outcome, serving, under};

fn utf16(text: &str) -> Vec<u8> {
    "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
}

#[test]
fn what_editors_and_tools_do_to_a_file_changes_nothing() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let middle = root.intermediate("middle");
    let own = middle.issue(&["127.0.0.1"]);
    let (all, authorities) =
        ([&*own.key, &own.chain, &middle.pem].concat(), [&*other.pem, &root.pem].concat());
    for (form, change) in SAVED_FORMS {
        let tls = Tls::new()
            .certificate(change(&all), change(&all))
            .and_then(|it| it.authorities(change(&authorities)));
        let tls = tls.unwrap_or_else(|error| panic!("{form}: {error}"));
        let (mut server, at) = serving(under(&tls));
        assert_eq!(outcome(&mut server, &mut client("client", &tls, &at)), Ok(()), "{form}");
    }
}

#[test]
fn certificates_that_strict_parsers_refuse_are_used() {
    // An identifier that was made from a UUID has an arc of more than 32 bits.
    let identifier = [2, 25, u64::MAX];
    let mut params = named(&["127.0.0.1"]);
    params.serial_number = Some(vec![0x7F; 32].into());
    params.custom_extensions.push(rcgen::CustomExtension::from_oid_content(&identifier, vec![5, 0]));
    let ours = Authority::new("ours");
    let issued = ours.sign(&params);
    // The 1st of January 1970 in a zone east of Greenwich.
    params.not_before = rcgen::date_time_ymd(1969, 12, 31);
    let bundle = self_signed(params).chain + &ours.pem;
    let tls = issued.shown().authorities(bundle).unwrap();
    let (mut server, at) = serving(under(&tls));
    assert_eq!(outcome(&mut server, &mut client("client", &tls, &at)), Ok(()));
}

#[test]
fn an_authority_that_is_commented_out_does_not_count() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let text = format!("# {}\n{}", old.pem.replace('\n', "\n# "), new.pem);
    for bytes in [text.clone().into_bytes(), format!("\u{feff}{text}").into(), utf16(&text)] {
        assert!(format!("{:?}", Tls::new().authorities(bytes).unwrap()).contains("authorities: 1,"));
    }
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_its_cause() {
    let ours = Authority::new("ours");
    let (Issued { chain, key }, other) = (ours.issue(&["own"]), ours.issue(&["other"]));
    let refused = |chain: &str, key: &str| Tls::new().certificate(chain, key).unwrap_err();
    let legacy = key.replace("PRIVATE KEY", "EC PRIVATE KEY");
    let legacy = legacy.replacen('\n', "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1);
    assert_eq!(refused(&key, &chain), TlsError::Swapped);
    assert_eq!(refused(&chain, &other.key), TlsError::KeyMismatch);
    assert_eq!(refused(&chain, &chain), TlsError::NoKey);
    assert_eq!(refused(&chain, &key.replace("PRIVATE", "PUBLIC")), TlsError::NoKey);
    assert_eq!(refused(&chain, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")), TlsError::EncryptedKey);
    assert_eq!(refused(&chain, &legacy), TlsError::EncryptedKey);
    assert_eq!(refused(&chain, &key.replace("PRIVATE", "OPENSSH PRIVATE")), TlsError::UnsupportedKey);
    assert_eq!(refused(&chain, &[&*key, &other.key].concat()), TlsError::SeveralKeys);
    for empty in ["", &key, &chain.replace("CERTIFICATE", "CERTIFICATE REQUEST")] {
        assert!(matches!(refused(empty, &key), TlsError::NoCertificate { file: "certificate", .. }));
        assert!(matches!(
            Tls::new().authorities(empty),
            Err(TlsError::NoCertificate { file: "authorities", .. })
        ));
    }
    let second_line = chain.lines().nth(2).unwrap();
    for damaged in
        [&chain[..200], &chain[200..], &chain.replace(second_line, ""), &chain.replacen('M', "!", 1)]
    {
        for text in [[&*ours.pem, damaged].concat(), [&*ours.pem, damaged, &other.chain].concat()] {
            assert!(
                matches!(refused(&text, &key), TlsError::Damaged { file: "certificate", block: 2, .. }),
                "{text}"
            );
        }
    }
    let binary = Tls::new().certificate(&chain, rcgen::KeyPair::generate().unwrap().serialize_der());
    assert!(matches!(binary, Err(TlsError::NotPem { file: "key", .. })));
    let revocations = [&*ours.pem, &chain.replace("CERTIFICATE", "X509 CRL")].concat();
    assert_eq!(Tls::new().authorities(revocations).err(), Some(TlsError::RevocationList));
    for name in ["", "orders:5555", "tcp://orders", "*.internal"] {
        assert_eq!(Tls::new().server_name(name).err(), Some(TlsError::Name));
    }
}

#[test]
fn the_metrics_have_the_expiry_of_the_present_certificate() {
    let ours = Authority::new("ours");
    let (mut node, _) = serving(under(&ours.member("server")));
    let listener = SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap());
    node.engine.listen_sessions(listener.tls(ours.member("server"))).unwrap();
    for ((year, month, day), midnight) in [
        ((1999, 12, 31), 946_598_400_u32),
        ((2028, 2, 29), 1_835_395_200),
        ((2050, 1, 1), 2_524_608_000),
        ((2100, 3, 1), 4_107_542_400),
    ] {
        let mut params = named(&["server"]);
        params.not_after = rcgen::date_time_ymd(year, month, day) + s(45_296);
        let Issued { chain, key } = ours.sign(&params);
        // No peer uses the second certificate.
        let tls = Tls::new().certificate(chain + &ours.sign(&expired(named(&["old"]))).chain, key).unwrap();
        node.engine.set_session_tls(&channel(), tls.clone()).unwrap();
        node.engine.set_tls(tls).unwrap();
        let all = Exposed::read(&node.engine.metrics().to_string());
        for name in ["wakeful_tls_expiry_timestamp_seconds", "wakeful_session_tls_expiry_timestamp_seconds"] {
            assert_eq!(all.value(name, &[]) as i64, i64::from(midnight) + 45_296);
        }
    }
}
