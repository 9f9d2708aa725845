//! The settings of TLS, and their change on a running engine.

use std::mem::MaybeUninit;

use wakeful::Tls;

use crate::abi::{self, Growing, need, wakeful_bytes, wakeful_text};
use crate::handle::{wakeful_engine, with_outbox};
use crate::role::wakeful_role::{WAKEFUL_SESSION_DIALLER, WAKEFUL_SESSION_LISTENER};
use crate::role::{named, read_role};
use crate::status::{Result, invalid, wakeful_status};

/// The bits of the `flags` of `wakeful_tls`.
#[repr(u32)]
#[derive(Clone, Copy)]
pub enum wakeful_tls_flag {
    /// A listener admits peers without a certificate. A server or publisher that has neither `authorities` nor a secret needs this flag.
    WAKEFUL_TLS_ALLOW_ANONYMOUS = 1,
    /// The RID of each peer must be one of the names in its certificate.
    WAKEFUL_TLS_REQUIRE_RID = 2,
    /// Each peer must show a certificate, so missing or empty `authorities` are an error, even at a listener of
    /// sessions or beside a secret. It excludes `WAKEFUL_TLS_ALLOW_ANONYMOUS`.
    WAKEFUL_TLS_REQUIRE_CERTIFICATE = 4,
}
use wakeful_tls_flag::{
    WAKEFUL_TLS_ALLOW_ANONYMOUS, WAKEFUL_TLS_REQUIRE_CERTIFICATE, WAKEFUL_TLS_REQUIRE_RID,
};

/// What an end shows under TLS, and whom it trusts. The bytes are the contents of PEM files.
///
/// ```c
/// wakeful_tls tls = {.size = sizeof tls, .flags = WAKEFUL_TLS_REQUIRE_CERTIFICATE,
///                    .certificate = {own, own_length}, .authorities = {trusted, trusted_length}};
/// ```
#[repr(C)]
pub struct wakeful_tls {
    pub size: u32,
    /// Bits of `wakeful_tls_flag`.
    pub flags: u32,
    /// The own certificate with its intermediate ones. An end that listens needs it.
    pub certificate: wakeful_bytes,
    /// Its key, unless that is in `certificate`.
    pub key: wakeful_bytes,
    /// An end that dials needs them. A listener that has them demands a certificate of each peer.
    /// A null pointer, as from an empty file in a `std::vector`, means none: see the flags.
    pub authorities: wakeful_bytes,
    /// The name that each dialled certificate must have, in place of the host name or address of its endpoint.
    pub server_name: wakeful_text,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_tls {}

/// # Safety
///
/// `given` is null, or has as many bytes as it states.
pub(crate) unsafe fn read_tls(given: *const wakeful_tls) -> Result<Tls> {
    // SAFETY: The caller's promise.
    let wakeful_tls { flags, certificate, key, authorities, server_name, .. } =
        unsafe { abi::read(given, "tls") }?;
    if flags >= 2 * WAKEFUL_TLS_REQUIRE_CERTIFICATE as u32 {
        return Err(invalid("tls", "a flag is unknown"));
    }
    let has = |flag: wakeful_tls_flag| flags & flag as u32 != 0;
    if has(WAKEFUL_TLS_REQUIRE_CERTIFICATE) && has(WAKEFUL_TLS_ALLOW_ANONYMOUS) {
        return Err(invalid("tls", "WAKEFUL_TLS_REQUIRE_CERTIFICATE excludes WAKEFUL_TLS_ALLOW_ANONYMOUS"));
    }
    if has(WAKEFUL_TLS_REQUIRE_CERTIFICATE) && !authorities.is_given() {
        return Err(invalid("authorities", "they are missing or empty, but the flags require certificates"));
    }
    let (mut tls, refused) = (Tls::new(), |error| invalid("tls", error));
    // An empty file must not pass for none: a listener would then let everybody in.
    if !certificate.is_null() || !key.is_null() {
        let key = if key.is_null() { &certificate } else { &key };
        tls = tls.certificate(certificate.read("certificate")?, key.read("key")?).map_err(refused)?;
    }
    if !authorities.is_null() {
        tls = tls.authorities(authorities.read("authorities")?).map_err(refused)?;
    }
    if server_name.is_given() {
        tls = tls.server_name(server_name.read("server_name")?).map_err(refused)?;
    }
    tls = if has(WAKEFUL_TLS_ALLOW_ANONYMOUS) { tls.allow_anonymous() } else { tls.must_authenticate() };
    Ok(if has(WAKEFUL_TLS_REQUIRE_RID) { tls.require_rid() } else { tls })
}

/// Replaces the TLS of a registration that has it, for all later connections. Existing ones stay. Either role of
/// sessions means both the listener and the dialler of that name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_set_tls(
    engine: Option<&wakeful_engine>,
    role: u32,
    name: wakeful_text,
    tls: *const wakeful_tls,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        // SAFETY: The caller's promise.
        let tls = unsafe { read_tls(tls) }?;
        Ok(match read_role(role)? {
            WAKEFUL_SESSION_LISTENER | WAKEFUL_SESSION_DIALLER => {
                outbox.set_session_tls(&name.parse("name")?, tls)
            }
            _ => outbox.set_registration_tls(&named(role, name)?, tls),
        }?)
    })
}

/// Replaces the `tls` of `wakeful_config`, as `wakeful_set_tls` does for one registration.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_set_engine_tls(
    engine: Option<&wakeful_engine>,
    tls: *const wakeful_tls,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    with_outbox(engine, |outbox| Ok(outbox.set_tls(unsafe { read_tls(tls) }?)?))
}

/// Ends each peer and session that the present TLS of its registration would not let in, with the reason `untrusted`.
/// `closed` gets their number.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_close_untrusted(
    engine: Option<&wakeful_engine>,
    closed: Option<&mut MaybeUninit<usize>>,
) -> wakeful_status {
    with_outbox(engine, |outbox| {
        need(closed, "closed")?.write(outbox.close_untrusted());
        Ok(())
    })
}
