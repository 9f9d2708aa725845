//! A shared secret keeps strangers from a listener.
