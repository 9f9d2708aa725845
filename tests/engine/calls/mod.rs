//! Which peer a call reaches, and what a server knows of its caller.
