//! Keys and secrets on the command line: their flags, their files, and new keys.

use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use wakeful::{AllowedKey, KeyPair, PublicKey, Secret};

use crate::end::End;
use crate::input::{self, Fault};
use crate::output::{self, say};

pub const NOT_FOR_SESSIONS: &str = "sessions take neither --keys nor --secret-file";

/// The value of a flag whose file a node can read again.
#[derive(Clone)]
pub struct FromFile<T> {
    pub path: PathBuf,
    pub content: T,
}

impl<T> FromFile<T> {
    pub fn at(path: &str) -> impl FnOnce(T) -> Self {
        move |content| Self { path: path.into(), content }
    }
}

#[derive(Args)]
pub struct Credentials {
    /// A file with this node's keys, from `keys` or in ZeroMQ's .key_secret form. All traffic is encrypted then.
    /// Each endpoint to dial needs the public key of the other side, after a #.
    ///
    /// The public and the secret key in the file must belong together.
    #[arg(long, value_name = "FILE", value_parser = |file: &str| input::read(file, input::key_pair))]
    keys: Option<KeyPair>,
    /// A file with the password that all ends share. It authenticates clients, and encrypts nothing.
    #[arg(long, value_name = "FILE", conflicts_with = "keys", value_parser = |file: &str| input::read(file, input::secret).map(FromFile::at(file)))]
    pub secret_file: Option<FromFile<Secret>>,
}

impl Credentials {
    pub fn are_given(&self) -> bool {
        self.keys.is_some() || self.secret_file.is_some()
    }

    pub fn public(&self) -> Option<PublicKey> {
        self.keys.as_ref().map(|keys| keys.public)
    }

    /// Gives the keys or the secret to a registration.
    pub fn protect<T: End>(&self, end: T) -> T {
        match (&self.keys, &self.secret_file) {
            (Some(own), _) => end.keys(own.clone()),
            (_, Some(own)) => end.secret(own.content.clone()),
            _ => end,
        }
    }
}

/// Reads an allow list, and prints its warnings.
pub fn read_allowed(file: impl AsRef<Path>) -> Result<Box<[AllowedKey]>, Fault> {
    let list = input::read(&file, input::allow_list)?;
    for warning in list.warnings {
        say!("warning: {}", warning.in_file(&file));
    }
    Ok(list.keys.into())
}

/// Prints a new pair of keys, or writes it to a file that does not exist yet.
pub fn generate(output: Option<&Path>) -> Result<(), Box<dyn Error>> {
    let pair = KeyPair::generate()?;
    let text = format!("public {}\nsecret {}", pair.public, pair.secret.expose_z85());
    let Some(path) = output else { return Ok(output::line(&text)?) };
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| writeln!(file, "{text}"))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(output::line(&format!("public {}", pair.public))?)
}
