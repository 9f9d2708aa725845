//! STREAM sessions.
