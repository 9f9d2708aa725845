//! The words for states and reasons.

use wakeful::{Failure, LastFailure, LostReason};

/// Returns the word of the variant, which must be in the list.
macro_rules! word {
    ($value:expr, $kind:ident: $($word:ident)|+) => {
        [$((wakeful::$kind::$word, stringify!($word))),+].iter().find(|it| it.0 == $value).map_or("Unknown", |it| it.1).into()
    };
}
pub(super) use word;

/// Lines have the names of the API with a capital.
pub fn capital(name: &str) -> String {
    name[..1].to_uppercase() + &name[1..]
}

/// Returns the reason for the end of a connection, by its name in the API.
pub fn lost(reason: LostReason) -> String {
    if let LostReason::Rejected(reason) = reason { reason.to_string() } else { capital(reason.name()) }
}

/// Returns the reason for a failed attempt. If the other side refused, or was not the expected one, the name
/// comes from WIRE.md. Otherwise it comes from the API.
pub fn failed(failure: Failure) -> String {
    match failure {
        Failure::Refused(reason) | Failure::Unexpected(reason) => reason.to_string(),
        Failure::Tls(failure) => failure.name().to_owned(),
        other => capital(other.name()),
    }
}

/// Returns how the last attempt or connection ended. The last arm is for kinds that a later version may add.
pub fn ended(end: LastFailure) -> String {
    match end {
        LastFailure::Failed(failure) => failed(failure),
        LastFailure::Lost(reason) => lost(reason),
        _ => "Unknown".to_owned(),
    }
}
