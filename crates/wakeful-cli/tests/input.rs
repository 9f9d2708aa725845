//! Untidy input gives the result of clean input, or a fault with its line and cause.

use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use wakeful::{AllowedKey, KeyPair, PublicKey, SecretKey};
use wakeful_cli::input::{
    Command, Fault, allow_list, command, key_pair, log_line, password, registry, secret,
};

const ENTRY: &str = r#"{"rid": "a", "generation": 7, "endpoint": "tcp://127.0.0.1:5555"}"#;

fn pair(secret: [u8; 32]) -> KeyPair {
    let public = x25519_dalek::x25519(secret, x25519_dalek::X25519_BASEPOINT_BYTES);
    KeyPair { public: PublicKey::from_bytes(public), secret: SecretKey::from_bytes(secret) }
}

/// Saves a text in one of twelve ways.
fn saved(text: &str, way: usize) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', ["\n", "\r\n", " \r"][way % 3]));
    match way / 3 {
        0 => text[3..].into(),
        1 => text.into(),
        2 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    }
}

fn labelled(label: &str, key: &str, style: usize) -> String {
    match style {
        0 => format!("{label} {key}"),
        1 => format!("  {}\t {key}", label.to_uppercase()),
        2 => format!("{label} key: {key}"),
        3 => format!("{label}={key}"),
        _ => format!("metadata\n    secretary = \"x\"\ncurve\n    {label}-key = \"{key}\""),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_pair_of_keys_is_read_in_any_style(bytes: [u8; 32], style in 0..5_usize, way in 0..12_usize) {
        let pair = pair(bytes);
        let public = labelled("public", &pair.public.to_string(), style);
        let secret = labelled("secret", &pair.secret.expose_z85(), style);
        let text = format!("Public key of the gateway\n\n{public} # note\n{secret}\n");
        prop_assert_eq!(key_pair(&saved(&text, way))?, pair);
    }

    #[test]
    fn a_key_that_looks_like_syntax_is_read_from_a_list(
        bytes: [u8; 32], start in select(&["", "public", "secret", "key", "-key", "=", ":", "0#"]),
        style in 0..6_usize, is_bound: bool, way in 0..12_usize,
    ) {
        let key = format!("{start}{}", &PublicKey::from_bytes(bytes).to_string()[start.len()..]);
        let line = if style == 5 { key.clone() } else { labelled("public", &key, style) };
        let entry = AllowedKey::new(key.parse()?);
        let (rid, entry) = if is_bound { ("a#1", entry.rid("a#1".parse()?)) } else { ("", entry) };
        let list = allow_list(&saved(&format!("#traders\n{line} {rid} # on the first floor\n"), way))?;
        prop_assert_eq!((list.keys, list.warnings.len()), (vec![entry], 0));
    }

    #[test]
    fn a_registry_is_read_in_any_encoding(revision: u64, way in 0..12_usize) {
        let read = registry(&saved(&format!("{{\"revision\": {revision},\n\"servers\": [\n{ENTRY}]}}\n"), way))?;
        prop_assert_eq!((read.revision, read.servers[0].generation.get()), (revision, 7));
    }

    #[test]
    fn a_damaged_input_gives_no_panic_and_no_fault_shows_a_secret(at: Index, noise: Vec<u8>, way in 0..12_usize) {
        let (public, hidden) = ("1".repeat(40), "hush".repeat(10));
        let json = format!(r#"{{"event": "x", "revision": 1, "servers": [{ENTRY}]}}"#);
        for text in [&format!("public {public}\nsecret {hidden}"), &hidden, &json, "drain 1e9"] {
            let mut bytes = saved(text, way);
            let at = at.index(bytes.len());
            bytes.splice(at..=at, noise[..noise.len() % 5].iter().copied());
            let _ = (command(&bytes), log_line(&bytes), registry(&bytes));
            for fault in [key_pair(&bytes).err(), allow_list(&bytes).err(), secret(&bytes).err()].iter().flatten() {
                let words = fault.to_string();
                prop_assert!(!words.contains("hush") && !words.contains(char::is_control), "{}", words);
            }
        }
    }
}

#[test]
fn bad_bytes_in_a_comment_joined_files_and_the_end_mark_of_dos_do_no_harm() {
    let [first, second] = [1, 2].map(|byte| pair([byte; 32]).public);
    let expected = [first, second].map(AllowedKey::new);
    for way in 0..12 {
        // In UTF-8 these bytes are Latin-1, and in UTF-16 half a surrogate pair.
        let bad = vec![0xDC, 0xDC];
        let parts = [
            saved("# M", way),
            bad,
            saved(&format!("\n{first}\n"), way),
            saved(&format!("{second}\n\u{1a}"), way),
        ];
        assert_eq!(allow_list(&parts.concat()).unwrap().keys, expected, "way {way}");
    }
}

#[test]
fn a_fault_names_its_file_its_line_and_its_cause() {
    #[track_caller]
    fn refuses<T>(reader: fn(&[u8]) -> Result<T, Fault>, text: &str, words: &str) {
        let said = reader(text.as_bytes()).err().unwrap().in_file("f").to_string();
        assert!(said.starts_with(words), "{said}");
    }
    let own = pair([1; 32]);
    let (public, hidden, other) = (own.public, own.secret.expose_z85(), pair([2; 32]).public);
    refuses(
        key_pair,
        &format!("public {other}\nsecret {hidden}"),
        "f, line 1: the public key does not belong",
    );
    refuses(
        key_pair,
        &format!("secret {public}\npublic {hidden}"),
        "f, line 2: the public key and the secret key are sw",
    );
    refuses(key_pair, &format!("public {public}"), "f: no line begins with secret");
    refuses(allow_list, &format!("public {public}\nsecret {hidden}"), "f, line 2: this is a secret key");
    refuses(
        allow_list,
        &format!("{public}\n\n{public} a"),
        "f, line 3: the key is listed twice, first in line 1",
    );
    refuses(secret, "#production\nabc", "f, line 1: put a secret in quotes");
    refuses(secret, "abc\nour secret", "f, line 2: put a secret in quotes");
    refuses(secret, "a\nb\nc", "f, line 3: the file must have one secret");
    refuses(secret, "# none\n", "f: the file must have one secret");
    let file = |entry: &str| format!("{{\"revision\": 1, \"servers\": [\n{ENTRY},\n{entry}]}}");
    refuses(registry, &file(ENTRY), "f, line 3: an earlier entry");
    refuses(registry, &file("{}"), "f, line 3: `generation` is missing");
    refuses(registry, &file(&ENTRY.replace("tcp:", "ws:")), "f, line 3: `endpoint`");
    refuses(registry, &file("7"), "f, line 3: `servers` is missing, or is not a list of objects");
    refuses(
        registry,
        "\"long\"",
        "f: it is no valid JSON of this format: invalid type: text, expected an object",
    );
    let endless = format!("{{\"revision\": 1, \"servers\": [\n{}0]}}", "0,\n".repeat(100_000));
    refuses(registry, &endless, "f, line 2: `servers` is missing, or is not a list of objects");
}

#[test]
fn a_registry_may_have_more_than_100_000_servers() {
    let entry = |number| format!(r#"{{"rid":"{number}","generation":1,"endpoint":"ipc://{number}"}}"#);
    let entries = (0..=100_000).map(entry).collect::<Vec<_>>().join(",");
    let read = registry(format!(r#"{{"revision":1,"servers":[{entries}]}}"#).as_bytes()).unwrap();
    assert_eq!((read.servers.len(), read.servers[100_000].endpoint.as_str()), (100_001, "ipc://100000"));
}

#[test]
fn a_registry_with_a_slip_in_a_key_is_refused() {
    for key in ["0".repeat(39), "0".repeat(41), "0".repeat(39) + "~"] {
        let entry = ENTRY.replacen(", ", &format!(", \"key\": \"{key}\", "), 1);
        let read = registry(format!("{{\"revision\": 1, \"servers\": [{entry}]}}").as_bytes());
        assert_eq!(read.unwrap_err().line, Some(1), "{key}");
    }
}

#[test]
fn a_doubtful_registry_means_what_it_meant_in_0_1_1_and_has_a_warning() {
    let file = |before: &str, inside: &str| {
        let entry = ENTRY.replacen(", ", &format!(",\n{inside} "), 1);
        registry(format!("{{{before}\n\"revision\": 1, \"servers\": [{entry}]}}").as_bytes()).unwrap()
    };
    let plain = file("", "");
    assert_eq!(plain.warning, None);
    for (before, inside, words) in [
        (r#""revision": 9,"#, "", "line 2: `revision` is given twice"),
        (r#""servers": 7,"#, "", "line 2: `servers` is given twice"),
        ("", r#""RID": "c","#, "line 3: `rid` is given twice"),
        ("", r#""generation": "x","#, "line 3: `generation` is given twice"),
        ("", r#""key": "short","#, "line 2: the key has 5 characters"),
        ("", r#""security": 7,"#, "line 2: `security` is missing, or is not a text"),
    ] {
        let read = file(before, inside);
        assert_eq!((read.revision, &read.servers), (1, &plain.servers), "{words}");
        assert!(read.warning.as_ref().is_some_and(|it| it.starts_with(words)), "{read:?}");
    }
}

#[test]
fn a_registry_keeps_the_key_and_the_security_identity_of_a_server() {
    let key = pair([1; 32]).public;
    let read = |fields: &str| {
        let entry = ENTRY.replace('}', &format!(r#", "note": 1, "note": 2, {fields}}}"#));
        registry(format!(r#"{{"revision": 1, "servers": [{entry}]}}"#).as_bytes()).unwrap().servers.remove(0)
    };
    let server = read(&format!(r#""key": "{key}", "Security": "ops""#));
    assert_eq!((server.endpoint.key(), server.security), (Some(&key), "ops".parse().unwrap()));
    let server = read(r#""key": null, "security": null"#);
    assert_eq!((server.endpoint.key(), server.security.as_str()), (None, ""));
}

#[test]
fn a_whole_number_of_a_registry_may_have_a_point_but_no_fraction() {
    let revision =
        |number: &str| registry(format!(r#"{{"revision": {number}, "servers": []}}"#).as_bytes()).ok();
    let read = ["12", "12.0", "\"12.0\"", "12.5", "1.000", "1e2"]
        .map(|number| revision(number).map(|it| it.revision));
    assert_eq!(read, [Some(12), Some(12), Some(12), None, None, None]);
}

#[test]
fn a_file_above_the_limit_names_the_limit() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len((64 << 20) + 1).unwrap();
    let said = wakeful_cli::input::read(file.path(), registry).unwrap_err().to_string();
    assert!(said.ends_with("the file is too large; the limit is 64 MiB"), "{said}");
}

#[test]
fn a_rid_that_begins_with_a_hash_still_binds_its_key_and_gives_a_warning() {
    let key = pair([1; 32]).public;
    let list = allow_list(format!("{key} #7").as_bytes()).unwrap();
    assert_eq!(list.keys, [AllowedKey::new(key).rid("#7".parse().unwrap())]);
    assert_eq!(list.warnings[0].line, Some(1));
}

#[test]
fn an_empty_list_gives_a_warning() {
    assert!(allow_list(b"# traders").unwrap().warnings[0].to_string().contains("nobody may connect"));
}

#[test]
fn commands_take_fractions_of_seconds_and_paths_with_blanks() {
    let read = |line: &str| command(line.as_bytes()).unwrap();
    assert_eq!(read(" Drain\t0.5\r\n"), Some(Command::Drain(Some(Duration::from_millis(500)))));
    assert_eq!(read("drain 5ms"), Some(Command::Drain(Some(Duration::from_millis(5)))));
    for line in ["allow my  keys ", "allow 'my  keys'"] {
        assert_eq!(read(line), Some(Command::Allow("my  keys".into())));
    }
    assert_eq!((read(" \n"), read("# stop")), (None, None));
    for line in ["drain -1", "drain NaN", "drain 1e19", "drain 1,500", "drain 5x", "stop now", "allow"] {
        assert!(command(line.as_bytes()).is_err(), "{line}");
    }
}

#[test]
fn a_password_is_the_only_line_of_its_file_with_all_its_characters() {
    for text in ["# 'a b' ", "# 'a b' \n", "\u{feff}# 'a b' \r\n\r\n"] {
        assert_eq!(password(text.as_bytes()).unwrap(), "# 'a b' ");
    }
    for bytes in [&b""[..], b"\n", b"one\nhush", b"hush\xff"] {
        assert!(!password(bytes).unwrap_err().to_string().contains("hush"));
    }
}
