//! What the command reads from files and its standard input, and entries of etcd. The first byte selects the reader.

use wakeful::internal::parsers::presented_secret;
use wakeful::{PublicKey, SecretKey};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use crate::{accepted, entry, input};

pub fn seeds() -> Vec<Vec<u8>> {
    let secret = SecretKey::from_bytes([7; 32]).expose_z85();
    let public = PublicKey::from_bytes(x25519([7; 32], X25519_BASEPOINT_BYTES));
    let server = r#""endpoint":"tcp://127.0.0.1:5","rid":"a","generation":"1""#;
    [
        &format!("kpublic {public}\nsecret {secret}\n"),
        &format!("kmetadata\n name = x\ncurve\n public-key = \"{public}\"\n secret-key = \"{secret}\"\n"),
        &format!("a# desk\n{public} rid identity # note\npublic {secret}\n"),
        "s'old one' # note\nnew\n",
        &format!(r#"r{{"revision":1,"servers":[{{{server}}}]}}"#),
        "cdrain 0.5s",
        "cweight orders 10",
        "callow 'a file'",
        r#"lnode[7]: {"event":"ready"}"#,
        &format!(r#"ea%20b/{{{server},"key":"{public}","security":"s","role":"server","serves":{{"c":1}}}}"#),
    ]
    .map(Vec::from)
    .into()
}

pub fn check(bytes: &[u8]) {
    match bytes {
        [b'k', file @ ..] => in_any_encoding(file, |file| accepted(input::key_pair(file))),
        [b'a', file @ ..] => {
            in_any_encoding(file, |file| accepted(input::allow_list(file)).map(|list| list.keys))
        }
        [b's', file @ ..] => {
            in_any_encoding(file, |file| {
                accepted(input::secret(file)).map(|it| presented_secret(&it).to_owned())
            });
        }
        [b'r', file @ ..] => in_any_encoding(file, |file| accepted(input::registry(file))),
        [b'c', line @ ..] => in_any_encoding(line, |line| accepted(input::command(line))),
        [b'l', line @ ..] => {
            assert!(accepted(input::log_line(line)).flatten().is_none_or(|line| line["event"].is_string()));
        }
        [b'e', both @ ..] => {
            let Some(at) = both.iter().position(|byte| *byte == b'/') else { return };
            let Some(node) = accepted(entry::read_entry(&both[..at], &both[at + 1..])) else { return };
            let (segment, value) = (entry::segment(node.rid.as_bytes()), entry::written(&node));
            assert_eq!(entry::read_entry(segment.as_bytes(), value.as_bytes()), Ok(node));
        }
        _ => {}
    }
}

/// An accepted text must mean the same in UTF-16 with CR LF, as Windows writes it.
fn in_any_encoding<T: PartialEq + std::fmt::Debug>(bytes: &[u8], read: impl Fn(&[u8]) -> Option<T>) {
    let (Some(value), Ok(text)) = (read(bytes), std::str::from_utf8(bytes)) else { return };
    let text =
        format!("\u{feff}{}", if text.contains('\r') { text.into() } else { text.replace('\n', "\r\n") });
    assert_eq!(read(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), Some(value));
}
