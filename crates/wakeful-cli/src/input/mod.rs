//! One reader for each format that people write. A reader takes any bytes, and touches no file.
//!
//! Files may be UTF-8 with or without a BOM, or UTF-16 with one, and lines may end with LF, CRLF or CR. No error
//! repeats the text of a key file or a secret file.

mod command;
mod keys;
mod log;
mod registry;

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use wakeful::{EndpointError, KeyError, NameError, SecretError};

use crate::text::printable;
pub use command::{Command, command};
pub use keys::{AllowList, allow_list, key_pair, password, secret};
pub use log::log_line;
pub use registry::{Registry, registry};

const FILE_BYTES_MAX: u64 = 64 << 20;

/// What is wrong with an input.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each has its message")]
pub enum Cause {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("it is no valid JSON of this format: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the text is not UTF-8, or has an invisible character")]
    Encoding,
    #[error("no line begins with {0}; use the output of `keys`, or a ZeroMQ .key_secret file")]
    KeyMissing(&'static str),
    #[error("the public key does not belong to the secret key")]
    KeysUnrelated,
    #[error("the public key and the secret key are swapped")]
    KeysSwapped,
    #[error("this is a secret key; list only public keys")]
    SecretListed,
    #[error("the key is listed twice, first in line {0}")]
    KeyTwice(usize),
    #[error(
        "a line has a key, a RID and a security identity, and no more; a comment begins with # and a blank"
    )]
    TooManyWords,
    #[error("a word that begins with # is read as a name; for a comment, put a blank after the #")]
    HashInName,
    #[error("the list has no key, so nobody may connect")]
    EmptyList,
    #[error("put a secret in quotes if it has a blank or begins with #; a comment begins with # and a blank")]
    SecretUnclear,
    #[error("the file must have one secret, or two during a change")]
    SecretCount,
    #[error("the file must have one line, the password")]
    PasswordCount,
    #[error("`{0}` is missing, or is not {1}")]
    Field(&'static str, &'static str),
    #[error("an earlier entry has the same RID or endpoint")]
    EntryTwice,
    #[error("this is no number of seconds, such as 30 or 0.5")]
    Seconds,
    #[error(
        "no such command; there are prepare, relocate, drain, resume, pause, run, weight CHANNEL N, allow FILE, \
         keys FILE, secret FILE, reload, close-untrusted, snapshot and stop"
    )]
    NoCommand,
    #[error("`{0}` is given twice")]
    FieldTwice(&'static str),
    /// No reader returns this.
    #[error("the list is too long; the limit is {0} servers")]
    TooManyServers(usize),
}

/// A cause and its place.
#[derive(Debug)]
#[non_exhaustive]
pub struct Fault {
    /// The file, if the input came from one.
    pub file: Option<PathBuf>,
    /// The line from 1, if the cause is in one line.
    pub line: Option<usize>,
    /// What is wrong.
    pub cause: Cause,
}

impl Fault {
    fn at(line: impl Into<Option<usize>>, cause: impl Into<Cause>) -> Self {
        Self { file: None, line: line.into(), cause: cause.into() }
    }

    /// Names the file.
    #[must_use]
    pub fn in_file(self, file: impl AsRef<Path>) -> Self {
        Self { file: Some(file.as_ref().to_owned()), ..self }
    }
}

impl std::error::Error for Fault {}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.file.as_ref().map(|file| printable(&file.to_string_lossy())), self.line) {
            (Some(file), Some(line)) => write!(f, "{file}, line {line}: ")?,
            (Some(file), None) => write!(f, "{file}: ")?,
            (None, Some(line)) => write!(f, "line {line}: ")?,
            (None, None) => {}
        }
        self.cause.fmt(f)
    }
}

/// Passes the bytes of a file to a reader.
///
/// # Errors
///
/// The file cannot be read or has more than 64 MiB, or the reader refuses it. The fault names the file.
pub fn read<T>(file: impl AsRef<Path>, reader: fn(&[u8]) -> Result<T, Fault>) -> Result<T, Fault> {
    let mut bytes = Vec::new();
    let read = match File::open(&file).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
    {
        Ok(count) if count as u64 <= FILE_BYTES_MAX => reader(&bytes),
        Ok(_) => Err(Fault::at(None, too_large())),
        Err(error) => Err(Fault::at(None, error)),
    };
    read.map_err(|fault| fault.in_file(file))
}

fn too_large() -> io::Error {
    let words = format!("the file is too large; the limit is {} MiB", FILE_BYTES_MAX >> 20);
    io::Error::new(io::ErrorKind::FileTooLarge, words)
}

/// Decodes a text. Bad bytes become U+FFFD: they do no harm in a comment, and [`legible`] finds the others.
fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    if ['\r', '\u{feff}', '\u{1a}'].iter().any(|char| text.contains(*char)) {
        plain(&text).into()
    } else {
        text
    }
}

/// Ends all lines with LF. It makes only one copy, because a file can be large.
fn plain(saved: &str) -> String {
    let (mut text, mut last) = (String::with_capacity(saved.len()), '\n');
    // Files that were joined have a BOM in the middle.
    for char in saved.chars().filter(|char| *char != '\u{feff}') {
        match (std::mem::replace(&mut last, char), char) {
            ('\r', '\n') => {}
            (_, '\r') => text.push('\n'),
            _ => text.push(char),
        }
    }
    // DOS ends a file with Ctrl-Z.
    text.truncate(text.trim_end_matches('\u{1a}').len());
    text
}

fn legible(text: &str) -> Result<&str, Cause> {
    if text.contains(['\u{fffd}', '\u{200b}', '\u{1b}', '\0']) { Err(Cause::Encoding) } else { Ok(text) }
}

/// Splits off the first word. Neither part has blanks around it.
fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.trim().split_once(char::is_whitespace).unwrap_or((text.trim(), ""));
    (word, rest.trim())
}

fn unquoted(text: &str) -> &str {
    ['"', '\''].iter().find_map(|&quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}
