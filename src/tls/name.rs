//! The name that a dialler expects in a listener's certificate.

use std::borrow::Cow;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};

use super::error::TlsError;
use super::x509::Fields;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Expected {
    Host(ServerName<'static>),
    /// TLS cannot ask for a URI, so the handshake names the endpoint's host.
    Uri(Box<str>),
}

impl Expected {
    pub(super) fn parse(text: &str) -> Result<Self, TlsError> {
        if let Ok(host) = ServerName::try_from(text) {
            return Ok(Self::Host(host.to_owned()));
        }
        // An endpoint, or a host with a port, has the form of a URI, and is far more likely a mistake.
        let is_uri = match text.split_once("://") {
            Some(("" | "tcp" | "ipc" | "tls" | "ws" | "wss", _) | (_, "")) => false,
            Some(_) => true,
            None => text.starts_with("urn:"),
        };
        (is_uri && text.bytes().all(|byte| byte.is_ascii_graphic()))
            .then(|| Self::Uri(text.into()))
            .ok_or(TlsError::Name)
    }

    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        match self {
            Self::Host(host) => verify_server_name(&ParsedCertificate::try_from(certificate)?, host),
            Self::Uri(uri) if Fields::of(certificate).is_some_and(|fields| fields.has_uri(uri)) => Ok(()),
            Self::Uri(_) => Err(CertificateError::NotValidForName.into()),
        }
    }

    pub(super) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Host(host) => host.to_str(),
            Self::Uri(uri) => Cow::Borrowed(uri),
        }
    }
}
