//! The authorities that one end trusts, and the check of a chain against them. webpki does the checking. This module
//! must not know a connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::PeerCertificate;
use super::error::TlsError;
use super::name::Expected;
use super::x509::{Fields, Trusted};
use super::{Warning, pem};

const FILE: &str = "authorities";
/// Bounds on the certificates that a peer sends besides its own. webpki tries every order of those with one subject.
const INTERMEDIATES_MAX: usize = 10;
const NAMESAKES_MAX: usize = 2;
/// A listener names its authorities to a dialler only if that takes at most this. TLS has room for 64 KiB.
const HINT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Authorities {
    trusted: Trusted,
    has_hints: bool,
    of_diallers: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    /// The kind of key of an authority that cannot be used. A bundle may have one that nobody needs. It is an error if none
    /// can be used.
    pub(super) unsupported: Result<Option<&'static str>, &'static str>,
    is_reviewed: AtomicBool,
}

impl Authorities {
    pub(super) fn read(text: &[u8], provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let pem::Contents { certificates, has_revocations, .. } = pem::read(text, FILE)?;
        if has_revocations {
            return Err(TlsError::RevocationList);
        }
        let trusted =
            Trusted::new(certificates).map_err(|at| TlsError::Damaged { file: FILE, block: at + 1 })?;
        let algorithms = provider.signature_verification_algorithms;
        let of_diallers =
            WebPkiClientVerifier::builder_with_provider(trusted.roots.clone(), provider).build();
        let of_diallers = of_diallers.map_err(|_| TlsError::NoCertificate { file: FILE })?;
        Ok(Self::new(trusted, of_diallers, algorithms))
    }

    fn new(
        trusted: Trusted,
        of_diallers: Arc<dyn ClientCertVerifier>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let has_hints =
            trusted.roots.roots.iter().map(|root| root.subject.len() + 6).sum::<usize>() <= HINT_BYTES_MAX;
        let unsupported = trusted.unsupported(algorithms.all);
        Self { trusted, has_hints, of_diallers, algorithms, unsupported, is_reviewed: AtomicBool::new(false) }
    }

    /// Returns its warning, but only once.
    pub(super) fn review(&self) -> Option<Warning> {
        self.unsupported
            .unwrap_or_else(Some)
            .filter(|_| !self.is_reviewed.swap(true, Ordering::Relaxed))
            .map(Warning::UnsupportedAuthority)
    }

    pub(super) fn len(&self) -> usize {
        self.trusted.certificates.len()
    }

    pub(super) fn include(&self, others: &Self) -> bool {
        std::ptr::eq(self, others) || others.trusted.certificates.iter().all(|other| self.trusted.has(other))
    }

    /// Describes a chain that these authorities have verified.
    pub(super) fn describe(
        &self,
        chain: &[CertificateDer<'static>],
        is_of_listener: bool,
    ) -> Option<PeerCertificate> {
        let fields = chain.iter().filter_map(|certificate| Fields::of(certificate));
        let named: Vec<&[u8]> = fields.flat_map(|fields| [fields.issuer, fields.subject]).collect();
        let all = self.trusted.certificates.iter().zip(&self.trusted.roots.roots);
        let anchors = all.filter(|(_, root)| named.contains(&root.subject.as_ref()));
        PeerCertificate::new(chain, anchors.map(|(anchor, _)| anchor.clone()).collect(), is_of_listener)
    }

    /// Returns whether these authorities vouch for a peer that other ones have verified. A signature is checked only
    /// if one of the peer's authorities is gone, so thousands of peers take little time.
    pub(super) fn trust(&self, peer: &PeerCertificate) -> bool {
        !peer.anchors.is_empty() && peer.anchors.iter().all(|anchor| self.trusted.has(anchor))
            || self.verify(&peer.chain[0], &peer.chain[1..], peer.is_of_listener, UnixTime::now()).is_ok()
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        is_of_listener: bool,
        now: UnixTime,
    ) -> Result<(), Error> {
        if is_tangled(others) {
            return Err(CertificateError::BadEncoding.into());
        }
        let verified = if is_of_listener {
            let own = ParsedCertificate::try_from(own)?;
            verify_server_cert_signed_by_trust_anchor(
                &own,
                &self.trusted.roots,
                others,
                now,
                self.algorithms.all,
            )
        } else {
            self.of_diallers.verify_client_cert(own, others, now).map(drop)
        };
        self.trusted.judge(verified, (own, others), is_of_listener, self.algorithms.all, now)
    }
}

/// Returns whether the search for a path through these certificates could take long.
fn is_tangled(others: &[CertificateDer<'_>]) -> bool {
    let subjects = || others.iter().map(|other| Fields::of(other).map(|fields| fields.subject));
    others.len() > INTERMEDIATES_MAX
        || subjects().any(|subject| subjects().filter(|other| *other == subject).count() > NAMESAKES_MAX)
}

/// Checks the peers of one end, in either direction.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) authorities: Arc<Authorities>,
    /// What a listener must show in place of the name that was dialled.
    pub(super) name: Option<Expected>,
    pub(super) allows_anonymous: bool,
}

/// Returns the engine's check of a listener, for a TLS client outside the engine. If nothing is `trusted`, every issuer is unknown.
pub fn server_verifier(trusted: Trusted, provider: &CryptoProvider) -> Arc<dyn ServerCertVerifier> {
    let authorities = Authorities::new(
        trusted,
        WebPkiClientVerifier::no_client_auth(),
        provider.signature_verification_algorithms,
    );
    Arc::new(Verifier { authorities: Arc::new(authorities), name: None, allows_anonymous: false })
}

/// Defines the checks of a handshake's signature, which are the same in both directions.
macro_rules! checks_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.authorities.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.authorities.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.authorities.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.authorities.verify(own, others, true, now)?;
        match &self.name {
            Some(expected) => expected.check(own)?,
            None => verify_server_name(&ParsedCertificate::try_from(own)?, name)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    checks_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.allows_anonymous
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        if self.authorities.has_hints { self.authorities.of_diallers.root_hint_subjects() } else { &[] }
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(own, others, false, now).map(|()| ClientCertVerified::assertion())
    }

    checks_signatures!();
}
