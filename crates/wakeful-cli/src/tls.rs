//! TLS on the command line: its flags, and its files, which a node can read again.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use wakeful::{Tls, TlsError};

use crate::input::{self, Fault};
use crate::text::printable;

#[derive(Args, Clone, Default)]
#[command(group(ArgGroup::new("tls").args(["tls_cert", "tls_ca"]).multiple(true).conflicts_with("keys")))]
pub struct TlsFlags {
    /// Use TLS, and show the certificate in this PEM file, with its intermediate ones. An end that listens needs one.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The PEM file with the certificate's key, unless that is in the file of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Use TLS, and trust only the certificate authorities in this PEM file. An end that dials needs them. A
    /// listener that has them requires a certificate from each peer.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The name or URI that each dialled certificate must have, in place of the host name or address of its endpoint.
    #[arg(long, value_name = "NAME", requires = "tls_ca", value_parser = name)]
    tls_name: Option<String>,
    /// Refuse a peer whose RID is not one of the names in its certificate.
    #[arg(long, requires = "tls_ca")]
    tls_require_rid: bool,
    /// Let a listener with --tls-ca admit peers without a certificate, too.
    #[arg(long, requires = "tls_ca", conflicts_with = "tls_require_rid")]
    tls_allow_anonymous: bool,
    /// A file may be a pipe, so the start reads each only once.
    #[arg(skip)]
    first: OnceCell<Option<Tls>>,
}

/// Files that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BadFiles {
    #[error(transparent)]
    Unreadable(#[from] Fault),
    #[error("{0}: {1}")]
    Refused(String, TlsError),
}

impl TlsFlags {
    /// Returns the settings with which the command began, if it uses TLS.
    pub fn settings(&self) -> Result<Option<Tls>, BadFiles> {
        match self.first.get() {
            Some(first) => Ok(first.clone()),
            None => self.read().map(|read| self.first.get_or_init(|| read).clone()),
        }
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        [&self.tls_cert, &self.tls_key, &self.tls_ca].into_iter().flatten().cloned().collect()
    }

    /// Reads the files as they are now.
    pub fn read(&self) -> Result<Option<Tls>, BadFiles> {
        let mut tls = Tls::new();
        if let Some(file) = &self.tls_cert {
            let (chain, key_file) = (bytes(file)?, self.tls_key.as_ref().filter(|key| *key != file));
            let key = key_file.map(|file| bytes(file)).transpose()?;
            let files = [Some(file), key_file];
            tls = tls.certificate(&chain, key.as_ref().unwrap_or(&chain)).map_err(refused(&files))?;
        }
        if let Some(file) = &self.tls_ca {
            tls = tls.authorities(bytes(file)?).map_err(refused(&[Some(file)]))?;
        }
        if let Some(name) = &self.tls_name {
            tls = tls.server_name(name).map_err(|error| BadFiles::Refused(printable(name), error))?;
        }
        tls = if self.tls_require_rid { tls.require_rid() } else { tls };
        tls = if self.tls_allow_anonymous { tls.allow_anonymous() } else { tls };
        Ok((self.tls_cert.is_some() || self.tls_ca.is_some()).then_some(tls))
    }
}

fn name(text: &str) -> Result<String, TlsError> {
    Tls::new().server_name(text).map(|_| text.to_owned())
}

fn bytes(file: &Path) -> Result<Vec<u8>, Fault> {
    input::read(file, |bytes| Ok(bytes.to_vec()))
}

fn refused(files: &[Option<&PathBuf>]) -> impl FnOnce(TlsError) -> BadFiles {
    let names: Vec<_> = files.iter().flatten().map(|file| printable(&file.to_string_lossy())).collect();
    move |error| BadFiles::Refused(names.join(" and "), error)
}
