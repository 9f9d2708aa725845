//! A [`Relay`] between engines, whose threads and ports [`settle`](crate::settle) covers.

use std::ops::Deref;

use wakeful::Endpoint;
use wakeful_harness::Relay;
pub use wakeful_harness::Way;

use crate::{tcp, threads, tls};

pub struct Proxy {
    pub endpoint: Endpoint,
    relay: Relay,
}

impl Proxy {
    /// Makes a proxy that closes each connection until it [leads](Proxy::leads_to) somewhere.
    pub fn new() -> Self {
        Self::at("127.0.0.1:0")
    }

    pub fn at(address: &str) -> Self {
        threads::own();
        let relay = Relay::at(address);
        tcp::claim(&relay.endpoint());
        Self { endpoint: relay.endpoint().parse().unwrap(), relay }
    }

    pub fn to(target: &Endpoint) -> Self {
        let proxy = Self::new();
        proxy.leads_to(target);
        proxy
    }

    /// Sets where later connections go.
    pub fn leads_to(&self, target: &Endpoint) {
        tcp::claim(target.as_str());
        self.relay.leads_to(tls::address(target));
    }
}

impl Deref for Proxy {
    type Target = Relay;

    fn deref(&self) -> &Relay {
        &self.relay
    }
}
