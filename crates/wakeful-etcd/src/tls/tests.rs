//! PEM files as people have them.

use wakeful_testkit::tls::{Authority, Issued, SAVED_FORMS};

use super::{Pem, TlsError, identity, roots};

const BEGIN: &str = "-----BEGIN CERTIFICATE-----\n";
const END: &str = "-----END CERTIFICATE-----\n";

/// Returns the certificates that a client shows, in their order.
fn shown(chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Result<Vec<Vec<u8>>, TlsError> {
    Ok(identity(&Pem::new(chain), &Pem::new(key))?.cert.iter().map(|it| it.to_vec()).collect())
}

/// Returns the subjects of the authorities that a client trusts.
fn trusted(text: impl Into<Vec<u8>>) -> Result<Vec<Vec<u8>>, TlsError> {
    Ok(roots(&Pem::new(text))?.roots.roots.iter().map(|root| root.subject.to_vec()).collect())
}

fn first_lines(text: &str, count: usize) -> String {
    text.split_inclusive('\n').take(count).collect()
}

#[test]
fn a_file_that_suits_the_engine_suits_etcd_and_means_the_same_in_each_form() {
    let (root, other) = (Authority::new("root"), Authority::new("other"));
    let middle = root.intermediate("middle");
    let Issued { chain, key } = middle.issue(&["shop"]);
    let authorities = [&*other.pem, &root.pem].concat();
    let clean = (shown([&*chain, &middle.pem].concat(), &*key).unwrap(), trusted(&*authorities).unwrap());
    assert_eq!((clean.0.len(), clean.1.len()), (2, 2));
    for all in [[&*key, &chain, &middle.pem].concat(), [&*middle.pem, &chain, &key].concat()] {
        for (form, save) in SAVED_FORMS {
            let (all, authorities) = (save(&all), save(&authorities));
            let engine =
                wakeful::Tls::new().certificate(&all, &all).and_then(|it| it.authorities(&authorities));
            assert_eq!(engine.err(), None, "{form}");
            assert_eq!(shown(&*all, &*all).as_ref(), Ok(&clean.0), "{form}");
            assert_eq!(trusted(authorities).as_ref(), Ok(&clean.1), "{form}");
        }
    }
}

#[test]
fn what_stands_beside_the_certificates_and_the_key_is_ignored() {
    let (ours, old) = (Authority::new("ours"), Authority::new("old"));
    let (Issued { chain, key }, other) = (ours.issue(&["shop"]), ours.issue(&["other"]));
    let clean = (shown(&*chain, &*key).unwrap(), trusted(&*ours.pem).unwrap());
    let commented = |mark: &str| old.pem.lines().flat_map(|line| [mark, line, "\n"]).collect::<String>();
    for extra in [
        old.pem.replace("CERTIFICATE", "X509 CRL"),
        other.key.clone(),
        other.key.replace("PRIVATE", "ENCRYPTED PRIVATE"),
        "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n".into(),
        "Paste all from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE----- here.\n".into(),
        commented("# "),
        commented("; "),
        commented("// "),
        format!("#{}", old.pem),
        old.pem.replace(BEGIN, ""),
        first_lines(&old.pem, 3) + &other.key,
        END.into(),
    ] {
        for beside in [
            |text: &str, extra: &str| [text, extra].concat(),
            |text: &str, extra: &str| [extra, text].concat(),
        ] {
            assert_eq!(shown(beside(&chain, &extra), beside(&key, &extra)).as_ref(), Ok(&clean.0), "{extra}");
            assert_eq!(trusted(beside(&ours.pem, &extra)).as_ref(), Ok(&clean.1), "{extra}");
        }
    }
    assert_eq!(shown(&*chain, key.clone() + &other.key[..99]), Ok(clean.0));
    assert_eq!(trusted([BEGIN, &ours.pem].concat()), Ok(clean.1));
}

#[test]
fn a_half_written_file_is_refused_and_so_is_a_damaged_authority() {
    let (ours, other) = (Authority::new("ours"), Authority::new("other"));
    let Issued { chain, key } = ours.issue(&["shop"]);
    let lacks_dash = other.pem.replacen("-\n", "\n", 1);
    for unreadable in [other.pem[..200].into(), BEGIN.into(), other.pem.replacen('M', "!", 1), lacks_dash] {
        for (form, save) in SAVED_FORMS {
            let after = |text: &str| save(&[text, &unreadable].concat());
            assert_eq!(shown(after(&chain), &*key), Err(TlsError::Certificate), "{form}");
            assert_eq!(trusted(after(&ours.pem)), Err(TlsError::Certificate), "{form}");
        }
    }
    for malformed in [first_lines(&other.pem, 3), first_lines(&other.pem, 3) + END] {
        assert_eq!(trusted([&*malformed, &ours.pem].concat()), Err(TlsError::Certificate));
        // Whether the chain is complete without that certificate is for etcd to say.
        assert_eq!(shown([&*chain, &malformed, &ours.pem].concat(), &*key).map(|all| all.len()), Ok(2));
    }
}
