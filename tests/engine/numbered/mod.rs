//! Fanout that reports what it loses.
