//! The settings that the builders of all ZeroMQ registrations share.

use wakeful::{Client, KeyPair, MeshNode, Publisher, Secret, Server, Subscriber};

pub trait End {
    fn keys(self, keys: KeyPair) -> Self;
    fn secret(self, secret: Secret) -> Self;
    fn message_bytes_max(self, bytes: u32) -> Self;
}

macro_rules! are_ends {
    ($($end:ident)+) => {$(
        impl End for $end {
            fn keys(self, keys: KeyPair) -> Self {
                self.keys(keys)
            }

            fn secret(self, secret: Secret) -> Self {
                self.secret(secret)
            }

            fn message_bytes_max(self, bytes: u32) -> Self {
                self.message_bytes_max(bytes)
            }
        }
    )+};
}

are_ends!(Server Client MeshNode Publisher Subscriber);
