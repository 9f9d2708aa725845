//! Registrations as a foreign host describes them.

mod build;

use std::ffi::c_char;
use std::mem::MaybeUninit;

use wakeful::internal::unregister_session_end;
use wakeful::{Registration, TopologyName};

use crate::abi::{self, Growing, offer, wakeful_bytes, wakeful_text};
use crate::handle::{enter, wakeful_engine};
use crate::remotes::{wakeful_remote, wakeful_served};
use crate::role::{named, read_role, wakeful_role};
use crate::status::wakeful_status;
use crate::tls::wakeful_tls;

use wakeful_flag::{WAKEFUL_FLAG_ONE_FAMILY, WAKEFUL_FLAG_STICKY_NAMES};
pub(crate) use wakeful_role::*;

/// The bits of a registration's `flags`.
#[repr(u32)]
#[derive(Clone, Copy)]
pub enum wakeful_flag {
    /// Client, subscriber: `remotes` are descriptors of a service registry.
    WAKEFUL_FLAG_DESCRIBED = 1,
    /// Client, mesh node: a call goes to the member with the fewest pending requests. A message also counts
    /// the unconfirmed messages.
    WAKEFUL_FLAG_FEWEST_PENDING = 2,
    /// Server, mesh node: peers that speak only the base protocol, without flow control, are refused.
    WAKEFUL_FLAG_REQUIRE_FLOW_CONTROL = 4,
    /// Server, mesh node: the host gets no request whose caller has given up.
    WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS = 8,
    /// Publisher, subscriber: records are numbered even where the ends cannot agree on that: on libzmq, and behind a ZeroMQ
    /// proxy. Set it at both ends. Two ends on the direct transport need no flag for `WAKEFUL_EVENT_GAP` and sequence numbers.
    WAKEFUL_FLAG_NUMBERED = 16,
    /// Publisher: the host gets `WAKEFUL_EVENT_SUBSCRIBERS`.
    WAKEFUL_FLAG_REPORT_SUBSCRIBERS = 32,
    /// Listener with keys: `allowed` counts even if it is empty, and then allows nobody.
    WAKEFUL_FLAG_ALLOW_LIST = 64,
    /// Client: it may begin without `remotes`, and get them from `wakeful_follow_names` or `wakeful_set_endpoints`.
    WAKEFUL_FLAG_SERVERS_LATER = 128,
    /// Session listener: every connection must begin with a header of the PROXY protocol, version 1 or 2, whose client
    /// becomes the session's `address`. Anyone who reaches the port can name any address.
    WAKEFUL_FLAG_PROXY_PROTOCOL = 256,
    /// Session listener: a load balancer checks it by connecting. The port is closed while the host does not serve or
    /// the listener drains. A `tcp://` connection is a session only from its first byte on, or after 250 ms.
    WAKEFUL_FLAG_TCP_HEALTH_CHECKS = 512,
    /// Client, mesh node: the calls of a key stay in order when it moves to another member. They meet
    /// `WAKEFUL_ERROR_WOULD_BLOCK` until the old owner has finished this host's calls by key, or is lost.
    WAKEFUL_FLAG_KEEP_KEY_ORDER = 1024,
    /// Publisher, subscriber: a queue keeps only the newest record of each topic. A publisher does so on the direct transport.
    WAKEFUL_FLAG_KEEP_LATEST = 2048,
    /// Subscriber: asks for `WAKEFUL_EVENT_CAUGHT_UP`. Not with `WAKEFUL_FLAG_CLASSIC`. On libzmq, it needs
    /// `WAKEFUL_FLAG_NUMBERED`.
    WAKEFUL_FLAG_REPORT_CAUGHT_UP = 4096,
    /// Subscriber: `wakeful_set_registration_paused` can stop its reading. Not with `WAKEFUL_FLAG_KEEP_LATEST`.
    WAKEFUL_FLAG_BACKPRESSURE = 8192,
    /// Server, mesh node: a request is declined if its caller has given up, or if it has waited for three quarters of the time that
    /// it had left, or in overload for a quarter. `request_wait_max` replaces both limits. This is the default.
    WAKEFUL_FLAG_SHED_LOAD = 16_384,
    /// Server, mesh node: turns off load shedding. Not with `WAKEFUL_FLAG_SHED_LOAD`.
    WAKEFUL_FLAG_NO_SHED_LOAD = 32_768,
    /// Client, mesh node, subscriber: in `wakeful_follow_names`, an address that has left the answer stays for as long as its peer
    /// serves. That suits a name server that gives another part of the addresses each time.
    WAKEFUL_FLAG_STICKY_NAMES = 65_536,
    /// Client, mesh node, subscriber: `wakeful_follow_names` dials the IPv6 addresses of a name only while none of its IPv4
    /// addresses connects. A subscriber would otherwise get each record twice from a publisher that sends no sequence numbers.
    WAKEFUL_FLAG_ONE_FAMILY = 131_072,
    /// Publisher, subscriber: every connection has the format of plain PUB and SUB sockets, so lost records go unnoticed.
    /// Not with `WAKEFUL_FLAG_NUMBERED`.
    WAKEFUL_FLAG_CLASSIC = 262_144,
    /// Subscriber: it may begin without `filters`, and gets no record until `wakeful_add_filter`.
    WAKEFUL_FLAG_FILTERS_LATER = 524_288,
    /// Listener with keys and without `allowed`: every key may connect. Not with `WAKEFUL_FLAG_ALLOW_LIST`.
    WAKEFUL_FLAG_ALLOW_ANY_KEY = 1_048_576,
}

impl wakeful_flag {
    pub(crate) fn is_in(self, flags: u64) -> bool {
        flags & self as u64 != 0
    }
}

/// A registration. A field or flag that its role does not take is an error.
#[repr(C)]
pub struct wakeful_registration {
    pub size: u32,
    /// A `wakeful_role`.
    pub role: u32,
    /// The channel or mesh, 1 to 255 bytes.
    pub name: wakeful_text,
    /// The name of this node, 1 to 255 bytes.
    pub rid: wakeful_bytes,
    /// The ends to dial.
    pub remotes: *const wakeful_remote,
    pub remote_count: usize,
    /// Where to listen. Port 0 takes a free port. Sessions also take `ws://`, here and in `remotes`.
    pub bind: wakeful_text,
    /// Where the second lane of a mesh node listens.
    pub bind_completion: wakeful_text,
    /// Server, mesh node: where peers dial, if that differs from where it listens.
    pub advertised: wakeful_text,
    pub advertised_completion: wakeful_text,
    /// Mesh node: its channels, at most 1,000.
    pub serves: *const wakeful_served,
    pub serve_count: usize,
    /// Subscriber: the prefixes of its topics, each at most 128 bytes. An empty prefix matches all.
    /// It needs at least one, or `WAKEFUL_FLAG_FILTERS_LATER`.
    pub filters: *const wakeful_bytes,
    pub filter_count: usize,
    /// A secret that both ends share, 1 to 255 bytes. It does not encrypt. Not for sessions. WARNING: An empty text is
    /// an error, but null means none, so check the result of `getenv`. The same holds for the keys.
    pub secret: wakeful_text,
    /// A second secret that a listener accepts.
    pub other_secret: wakeful_text,
    /// This end's CURVE keys, in Z85. Not for sessions.
    pub public_key: wakeful_text,
    pub secret_key: wakeful_text,
    /// The keys that may connect. With none, a listener with keys needs `WAKEFUL_FLAG_ALLOW_LIST` or
    /// `WAKEFUL_FLAG_ALLOW_ANY_KEY`.
    pub allowed: *const wakeful_remote,
    pub allowed_count: usize,
    /// Server, client, mesh node: its security identity.
    pub security: wakeful_text,
    /// Server, client, mesh node: the number of this run of its process. Without it, the engine draws one.
    pub generation: u64,
    /// Bits of `wakeful_flag`.
    pub flags: u64,
    /// Server, mesh node: a request that has waited longer for the host is declined. Default none; from 1 ns.
    pub request_wait_max: u64,
    /// Server: its share of the calls. For a weight of 0, call `wakeful_set_weight`. Default 100; 1 to 10,000.
    pub weight: u32,
    /// Mesh node: a `wakeful_object_role`.
    pub object_role: u32,
    /// * Sessions: the largest payload. Default 64 KiB; 1 KiB to 16 MiB.
    /// * Others: the largest record. Default 256 MiB of header and parts together; from 4 KiB.
    pub message_bytes_max: u32,
    /// Publisher or subscriber on libzmq: the length of each queue. The direct transport refuses it, because its queues
    /// count bytes. Default 1,000 records; 2 to 1,000,000.
    pub queue_records_max: u32,
    /// The bytes in the queue of each connection.
    ///
    /// * Server, client, mesh node: a record of any size is taken while less than this waits. `UINT64_MAX` turns off
    ///   the bound. Default 8 MiB; from 1.
    /// * Publisher, subscriber: on the direct transport, a record counts as its size plus about 300 bytes, and a subscriber
    ///   has a queue only with `WAKEFUL_FLAG_KEEP_LATEST`. On libzmq, it needs `message_bytes_max`, and room for four such
    ///   records: each counts as the largest, and with `WAKEFUL_FLAG_NUMBERED` as at least 32 KiB.
    ///   Default 64 MiB on the direct transport, and 1 GiB with `WAKEFUL_FLAG_KEEP_LATEST`; from 16 KiB.
    /// * Sessions: besides those in the kernel. Default 256 KiB; 1 KiB to 1 GiB.
    pub queue_bytes_max: u64,
    /// Publisher on libzmq: how many filters of a subscriber may wait for the next turn. Default 16; 2 to 65,536.
    pub filters_queued_max: u32,
    /// Session listener: the most open sessions. Default 16,384; 1 to 1,000,000.
    pub sessions_max: u32,
    /// Sessions: the time between pings. Set it together with the next field. Default 1 s; 10 ms to 12 h.
    pub ping_time_apart: u64,
    /// Sessions: the silence that ends a session, at least the time of two pings. Default 5 s; 20 ms to 24 h.
    pub silence_time_max: u64,
    /// Sessions: how long a frame may stay unfinished. Default 10 s; 10 ms to 24 h.
    pub frame_time_max: u64,
    /// Sessions: how long the other end may read nothing. Default the longer of 10 s and the silence; 10 ms to 24 h.
    pub write_time_max: u64,
    /// Session dialler: the path and the query of a `ws://` endpoint, percent-encoded. Default `/`, at most 8 KiB.
    pub path: wakeful_text,
    /// Sessions: the time for the PROXY header, TLS and the HTTP upgrade. Default 5 s; 10 ms to 24 h.
    pub handshake_time_max: u64,
    /// Sessions: about how many bytes may wait unsent in the kernel. 16 KiB suit a game. Default none; 1 KiB to 1 GiB.
    pub unsent_bytes_max: u32,
    /// Sessions: the slowest link that is waited for. The other end gets the time that the bytes before its next
    /// ping take at this rate. Default 32 KiB; from 1 KiB.
    pub bytes_per_second_min: u32,
    /// Session listener: the memory for all queues together. Beyond it, a queue grows only to an equal share.
    /// Default 256 MiB, or four times `queue_bytes_max` if that is more; 64 KiB to 1 TiB.
    pub queue_budget_bytes: u64,
    /// Session listener: the most sessions of one IPv4 address or IPv6 /64. Default none; 1 to 1,000,000.
    pub sessions_per_address_max: u64,
    /// Session listener: the time after a session opens within which the host must call `wakeful_mark_logged_in`.
    /// Default none; 10 ms to 24 h.
    pub login_time_max: u64,
    /// Session listener: how long a client may send no packet and have no open request. Default none; 10 ms to 24 h.
    pub idle_time_max: u64,
    /// Puts all its connections under TLS, or is null. Sessions then need a `tls://` or `wss://` endpoint, and all other
    /// roles the direct transport.
    pub tls: *const wakeful_tls,
    /// Server, client, mesh node: the ceiling of its receive windows. Default that of the engine; 64 KiB to 1 GiB.
    pub window_bytes_max: u32,
    /// Publisher on the direct transport: a subscriber with more filters is closed. Default 65,536; 1 to 16,777,216.
    pub filters_max: u32,
    /// Publisher: how many subscribers may be connected. Default no limit; 1 to 1,000,000.
    pub subscribers_max: u64,
    /// Session listener: the memory for the input of all sessions together, and at least four payloads. A frame that
    /// finds no room waits. Default 256 MiB, or 64 payloads if that is more; 256 KiB to 1 TiB.
    pub input_budget_bytes: u64,
    /// Session listener: the subprotocols of WebSocket that it accepts, with commas between them.
    pub subprotocols: wakeful_text,
    /// Publisher on the direct transport: retains the newest record of each topic for late subscribers, in so many bytes.
    /// Beyond them, publishing fails with `WAKEFUL_ERROR_TOO_LARGE`. Default none; 4 KiB to 1 TiB.
    pub retain_latest: u64,
    /// Publisher on the direct transport: `wakeful_try_publish` meets `WAKEFUL_ERROR_WOULD_BLOCK` while fewer subscribers
    /// want the topic. Default none; 1 to 1,000,000.
    pub require_subscribers: u64,
    /// Publisher: further endpoints to listen at, with the same records, limits and credentials. `wakeful_register` reports
    /// only the endpoint of `bind`, so give these a fixed port or path.
    pub also_bind: *const wakeful_text,
    pub also_bind_count: usize,
    /// Client, mesh node: the most requests that each member has from this host. A member at its limit counts as full, so a request
    /// goes to another one, or meets `WAKEFUL_ERROR_WOULD_BLOCK`. Default none; 1 to 65,535.
    pub requests_per_member_max: u64,
    /// Subscriber: the channel of its publishers, if that is meant to differ from `name`, as when one engine reads a feed twice.
    /// A publisher of any other channel causes `WAKEFUL_EVENT_FAILED`.
    pub publisher_channel: wakeful_text,
    /// Session listener: the sites whose pages may open a WebSocket, such as `https://game.example`, with commas between them. `*` stands
    /// for all. Without it, only a listener on loopback checks, and refuses the pages of other machines unless they come through a proxy.
    pub allow_origins: wakeful_text,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_registration {}

/// Registers an end. It listens at once, and dials in the next turn. Not inside a callback.
///
/// `bound` and `bound_completion` may be null. They get the endpoints with their actual ports, or null. The engine
/// owns these texts until the next `wakeful_register`, `wakeful_metrics` or `wakeful_snapshot` returns.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_register(
    engine: Option<&wakeful_engine>,
    registration: *const wakeful_registration,
    bound: Option<&mut MaybeUninit<*const c_char>>,
    bound_completion: Option<&mut MaybeUninit<*const c_char>>,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let given = unsafe { abi::read(registration, "registration") }?;
        let endpoints = handle.engine(|engine| given.register(engine))?;
        handle.ids.borrow_mut().schemes.extend(given.dialled_scheme());
        if given.has(WAKEFUL_FLAG_STICKY_NAMES) || given.has(WAKEFUL_FLAG_ONE_FAMILY) {
            handle.name_flags.borrow_mut().insert(named(given.role, given.name)?, given.flags);
        }
        let [first, second] = handle.keep(endpoints.map(|endpoint| Some(endpoint?.as_str().to_owned())));
        offer(bound, first);
        offer(bound_completion, second);
        Ok(())
    })
}

/// Removes a registration, and ends its connections gracefully. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_unregister(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
) -> wakeful_status {
    enter(engine, |handle| {
        handle.engine(|engine| {
            if let session_role @ (WAKEFUL_SESSION_LISTENER | WAKEFUL_SESSION_DIALLER) = read_role(role)? {
                let (name, is_listener) = (name.parse("name")?, session_role == WAKEFUL_SESSION_LISTENER);
                unregister_session_end(engine, &name, is_listener)?;
                if !is_listener {
                    handle.ids.borrow_mut().schemes.remove(&name);
                }
                return Ok(());
            }
            let end = named(role, name)?;
            engine.unregister(&end)?;
            handle.unfollow(&end);
            handle.name_flags.borrow_mut().remove(&end);
            if let Registration::MeshNode(mesh) = end {
                handle.ids.borrow_mut().forget_own_node(engine, &TopologyName::RouteMesh(mesh));
            }
            Ok(())
        })
    })
}
