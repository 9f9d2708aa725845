//! The types of a build without the feature `tls`. None has a value.

use std::convert::Infallible;
use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;

use super::{Side, TlsFailure, Warning, Wire};

/// The field is private, so the compiler does not warn of the code that handles one.
#[derive(Debug, Clone)]
pub(crate) struct Tls(Infallible);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PeerCertificate {}

#[derive(Debug)]
pub(crate) struct Layer(Infallible);

/// Defines methods that nobody can call.
macro_rules! absent {
    ($owner:ident { $(fn $name:ident($($argument:ty),*) -> $result:ty;)+ }) => {
        impl $owner {
            $(pub(crate) fn $name(&self $(, _: $argument)*) -> $result {
                match self.0 {}
            })+
        }
    };
}

absent!(Tls {
    fn has_certificate() -> bool;
    fn expiry() -> Option<u64>;
    fn review(impl FnMut(Warning)) -> Option<Duration>;
    fn lacks_authorities(bool) -> bool;
    fn needs_secret() -> bool;
    fn unusable_authorities(bool) -> Option<&'static str>;
    fn allows_rid(Option<&PeerCertificate>, &[u8]) -> bool;
    fn trusts(&PeerCertificate) -> bool;
    fn layer(Side<'_>, usize) -> Result<Layer, TlsFailure>;
});

absent!(Layer {
    fn step_handshake(&mut impl Wire) -> Result<bool, TlsFailure>;
    fn read(&mut impl Wire, &mut [u8]) -> Option<usize>;
    fn write(&mut impl Wire, &[IoSlice<'_>]) -> Option<usize>;
    fn unsent() -> usize;
    fn end_writing(&mut impl Wire) -> ();
    fn has_heard() -> bool;
    fn awaits_hello() -> bool;
    fn is_handshaking() -> bool;
    fn was_asked() -> bool;
    fn has_output() -> bool;
    fn holds_input() -> bool;
    fn failure() -> Option<TlsFailure>;
    fn certificate() -> Option<&Arc<PeerCertificate>>;
    fn is_trusted_by(&Tls) -> bool;
});
