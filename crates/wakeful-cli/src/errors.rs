//! The kinds of error that several commands tell apart.

use wakeful::SendError;

/// Makes an error with the exit code of bad flags.
pub fn usage(words: &str) -> Box<dyn std::error::Error> {
    clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, words).into()
}

/// Returns true if a later turn can make the same call succeed.
pub fn is_temporary(error: SendError) -> bool {
    matches!(error, SendError::RouteNotConnected(_) | SendError::WouldBlock | SendError::TooManyRequests)
}
