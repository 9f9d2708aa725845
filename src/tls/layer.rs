//! The encryption of one connection. It behaves like the socket below it, so its callers need no second queue.
//!
//! **Output.** rustls may keep ciphertext that the socket has refused. The last byte of its plain text then counts as
//! not written. So the caller has a rest, waits for room, and offers that byte again, as it does for a full socket.
//!
//! **Input.** A read that does not fill its buffer has emptied the socket, unless [`Layer::holds_input`] says otherwise.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::{AlertDescription, CertificateError, Connection, Error, ProtocolVersion};
use smallvec::SmallVec;

use super::certificate::PeerCertificate;
use super::settings::{Offer, Tls};
use super::{Side, TlsFailure, Wire};

/// The most plain text of one record.
const TEXT_BYTES: usize = 16 << 10;
/// The size of the largest record of TLS 1.3 on the wire, and of TLS 1.2.
const RECORD_BYTES: usize = TEXT_BYTES + 22;
const OLDER_RECORD_BYTES: usize = TEXT_BYTES + 29;
/// The most ciphertext of one read from the socket.
const READ_BYTES: usize = 4 * RECORD_BYTES;
/// A read ends when the ciphertext exceeds the plain text by this much, because tiny records take much time. If there is
/// no plain text at all, the peer is at fault.
const OVERHEAD_BYTES_MAX: usize = 2 * RECORD_BYTES;
/// The most input of a handshake.
const HANDSHAKE_BYTES_MAX: usize = 128 << 10;

thread_local! {
    /// Ciphertext on its way from a socket to rustls, which would read only 4 KiB at a time.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

enum Phase {
    /// The handshake runs under these settings, and has read this many bytes.
    Handshaking(Tls, usize),
    Open,
    /// No more input will come, except what is held.
    Ended(Option<TlsFailure>),
}

pub(crate) struct Layer {
    connection: Connection,
    offer: Option<Arc<Offer>>,
    phase: Phase,
    /// Whether the peer has sent a byte.
    has_heard: bool,
    certificate: Option<Arc<PeerCertificate>>,
    /// Plain text that the caller's buffer had no room for.
    held: VecDeque<u8>,
    /// The last read has stopped before the socket was empty.
    is_cut_short: bool,
    /// The first byte of the next write is encrypted already.
    owes_byte: bool,
    /// The most plain text that is encrypted before the socket has taken the earlier.
    batch_bytes: usize,
    /// The plain text of the last batch, and the ciphertext that the socket has taken since it was encrypted.
    encrypted: usize,
    flushed: usize,
}

// A panic of the host cannot interrupt a method.
impl UnwindSafe for Layer {}
impl RefUnwindSafe for Layer {}

impl Tls {
    /// Begins a connection. At most `batch_bytes` of its output wait here for a full socket.
    pub(crate) fn layer(&self, side: Side<'_>, batch_bytes: usize) -> Result<Layer, TlsFailure> {
        let (mut connection, offer) = self.connection(side)?;
        connection.set_buffer_limit(None);
        Ok(Layer {
            connection,
            offer,
            phase: Phase::Handshaking(self.clone(), 0),
            has_heard: false,
            certificate: None,
            held: VecDeque::new(),
            is_cut_short: false,
            owes_byte: false,
            batch_bytes,
            encrypted: 0,
            flushed: 0,
        })
    }
}

impl Layer {
    /// Takes a step of the handshake. Returns whether it is complete. Otherwise the next step is due at new input, at
    /// room for [output](Self::has_output), or at once if [input is left](Self::holds_input).
    pub(crate) fn step_handshake(&mut self, wire: &mut impl Wire) -> Result<bool, TlsFailure> {
        self.is_cut_short = false;
        if self.connection.is_handshaking()
            && self.is_handshaking()
            && let Err(failure) = with_scratch(|scratch| self.take_flight(wire, scratch))
        {
            self.end_input(wire, Some(failure));
        }
        // After a failed write, the input may still say why.
        let is_flushed = self.flush(wire);
        match &self.phase {
            Phase::Ended(Some(failure)) if self.held.is_empty() => Err(*failure),
            Phase::Handshaking(..) if self.connection.is_handshaking() || is_flushed == Some(false) => {
                Ok(false)
            }
            Phase::Handshaking(..) => {
                self.phase = Phase::Open;
                Ok(true)
            }
            Phase::Open | Phase::Ended(_) => Ok(true),
        }
    }

    fn take_flight(&mut self, wire: &mut impl Wire, scratch: &mut [u8]) -> Result<(), TlsFailure> {
        let Phase::Handshaking(tls, taken) = &mut self.phase else { return Ok(()) };
        let bytes = wire.read(&mut scratch[..RECORD_BYTES]).ok_or(TlsFailure::CutOff)?;
        let (is_first, tls, next) = (*taken == 0 && bytes > 0, tls.clone(), wire.peek());
        *taken += bytes;
        self.has_heard |= is_first;
        if is_first && !super::begins(&scratch[..bytes]) {
            // This makes rustls send an alert, by which a dialler without TLS can tell what is wrong.
            let _ = self.decrypt(&[0xFF; 5], &mut []);
            return Err(TlsFailure::NoTls);
        }
        if *taken > HANDSHAKE_BYTES_MAX {
            return Err(TlsFailure::Protocol);
        }
        // A dialler that has given up is not worth a signature.
        let is_listener = matches!(self.connection, Connection::Server(_));
        if is_first && is_listener && next.is_none() {
            return Err(TlsFailure::CutOff);
        }
        let (_, decrypted) = self.decrypt(&scratch[..bytes], &mut []);
        self.is_cut_short = next != Some(0);
        if self.connection.is_handshaking() {
            return decrypted.and_then(|is_open| is_open.then_some(()).ok_or(TlsFailure::CutOff));
        }
        if let Some((chain, authorities)) = self.connection.peer_certificates().zip(tls.trusted()) {
            let certificate = authorities.describe(chain, !is_listener).ok_or(TlsFailure::BadCertificate);
            self.certificate = Some(Arc::new(certificate.inspect_err(|_| self.held.clear())?));
        }
        if decrypted != Ok(true) {
            self.end_input(wire, decrypted.err());
        }
        Ok(())
    }

    /// Returns how many bytes were read, which is none only if the socket is empty. Returns `None` at the end.
    pub(crate) fn read(&mut self, wire: &mut impl Wire, into: &mut [u8]) -> Option<usize> {
        let mut filled = 0;
        while !self.held.is_empty() && filled < into.len() {
            filled += self.held.read(&mut into[filled..]).ok()?;
            if self.held.is_empty() {
                self.held = VecDeque::new();
            }
        }
        self.is_cut_short = false;
        if matches!(self.phase, Phase::Open) && filled < into.len() {
            filled = with_scratch(|scratch| self.fill(wire, scratch, into, filled));
        }
        (filled > 0 || !matches!(self.phase, Phase::Ended(_))).then_some(filled)
    }

    /// Reads the socket until `into` is full, of which `filled` bytes are there. Returns how many there are then.
    fn fill(
        &mut self,
        wire: &mut impl Wire,
        scratch: &mut [u8],
        into: &mut [u8],
        mut filled: usize,
    ) -> usize {
        let mut taken = filled;
        while filled < into.len() {
            let wanted = (into.len() - filled).clamp(RECORD_BYTES, READ_BYTES);
            let Some(bytes) = wire.read(&mut scratch[..wanted]) else {
                self.phase = Phase::Ended(None);
                break;
            };
            let (plain, decrypted) = self.decrypt(&scratch[..bytes], &mut into[filled..]);
            (filled, taken) = (filled + plain, taken + bytes);
            let has_much_overhead = taken > filled + OVERHEAD_BYTES_MAX;
            if decrypted != Ok(true) {
                self.end_input(wire, decrypted.err());
            } else if has_much_overhead && filled == 0 {
                self.end_input(wire, Some(TlsFailure::Protocol));
            } else if bytes > 0 && (bytes == wanted || filled == 0) {
                self.is_cut_short = has_much_overhead;
                if !has_much_overhead {
                    continue;
                }
            }
            break;
        }
        filled
    }

    /// Passes ciphertext to rustls. Returns how much plain text went into `into`, and whether more may come. What
    /// does not fit is held.
    fn decrypt(&mut self, mut ciphertext: &[u8], into: &mut [u8]) -> (usize, Result<bool, TlsFailure>) {
        let mut filled = 0;
        while !ciphertext.is_empty() {
            if !matches!(self.connection.read_tls(&mut ciphertext), Ok(1..)) {
                return (filled, Err(TlsFailure::Protocol));
            }
            let processed = self.connection.process_new_packets();
            let mut reader = self.connection.reader();
            while let Ok(plain @ [_, ..]) = reader.fill_buf() {
                let (bytes, fitting) = (plain.len(), plain.len().min(into.len() - filled));
                into[filled..filled + fitting].copy_from_slice(&plain[..fitting]);
                self.held.extend(&plain[fitting..]);
                filled += fitting;
                reader.consume(bytes);
            }
            match processed {
                Ok(state) if state.peer_has_closed() => return (filled, Ok(false)),
                Ok(_) => {}
                Err(error) => return (filled, Err(failure_of(&error))),
            }
        }
        (filled, Ok(true))
    }

    /// Ends the input although the socket may stay open, and sends the alert that says why.
    #[cold]
    fn end_input(&mut self, wire: &mut impl Wire, failure: Option<TlsFailure>) {
        self.phase = Phase::Ended(failure);
        self.flush(wire);
    }

    /// Returns how many bytes count as written, which may be none. Returns `None` if the connection has ended. The
    /// next write must begin with the first byte that does not count, if there is one.
    pub(crate) fn write(&mut self, wire: &mut impl Wire, slices: &[IoSlice<'_>]) -> Option<usize> {
        if matches!(self.phase, Phase::Ended(Some(_))) {
            return None;
        }
        let total: usize = slices.iter().map(|slice| slice.len()).sum();
        if total == 0 || self.is_handshaking() || !self.flush(wire)? {
            return Some(0);
        }
        let mut written = usize::from(std::mem::take(&mut self.owes_byte));
        while written < total {
            let batch = part_of(slices, written, self.batch_bytes);
            let bytes = self.connection.writer().write_vectored(&batch).ok().filter(|bytes| *bytes > 0)?;
            (self.encrypted, self.flushed) = (bytes, 0);
            written += bytes;
            if !self.flush(wire)? {
                self.owes_byte = true;
                return Some(written - 1);
            }
        }
        Some(written)
    }

    /// Returns how many of the bytes that count as written the peer would miss if the socket closed now. It can read only
    /// whole records.
    pub(crate) fn unsent(&self) -> usize {
        if !(self.owes_byte && self.has_output()) {
            return 0;
        }
        let is_older = self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_2);
        let records = self.flushed / if is_older { OLDER_RECORD_BYTES } else { RECORD_BYTES };
        self.encrypted.saturating_sub(records * TEXT_BYTES + 1)
    }

    /// Writes the ciphertext that waits. Returns whether none is left, or `None` if the connection has ended.
    fn flush(&mut self, wire: &mut impl Wire) -> Option<bool> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut Output(wire)).ok()? {
                0 => return Some(false),
                bytes => self.flushed = self.flushed.saturating_add(bytes),
            }
        }
        Some(true)
    }

    /// Tells the peer that no more output follows, if the socket has room for that.
    pub(crate) fn end_writing(&mut self, wire: &mut impl Wire) {
        if !self.connection.is_handshaking() {
            self.connection.send_close_notify();
            self.flush(wire);
        }
    }

    pub(crate) fn has_heard(&self) -> bool {
        self.has_heard
    }

    /// Under TLS 1.2 the keys are exchanged only in the dialler's last flight.
    pub(crate) fn awaits_hello(&self) -> bool {
        self.connection.protocol_version() != Some(ProtocolVersion::TLSv1_2)
            && self.connection.negotiated_key_exchange_group().is_none()
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self.phase, Phase::Handshaking(..))
    }

    /// Returns whether ciphertext waits for room in the socket.
    pub(crate) fn has_output(&self) -> bool {
        self.connection.wants_write()
    }

    /// Returns whether the next read or step may bring something that the poller will not report.
    #[inline]
    pub(crate) fn holds_input(&self) -> bool {
        !self.held.is_empty() && !self.is_handshaking()
            || self.is_cut_short
            || matches!(self.phase, Phase::Ended(_))
    }

    /// Returns whether this dialler was asked for a certificate. In TLS 1.3 it learns only after its handshake that
    /// the listener refuses it.
    pub(crate) fn was_asked(&self) -> bool {
        self.offer.as_ref().is_some_and(|offer| offer.is_asked.load(Ordering::Relaxed))
    }

    /// Returns what has ended the input.
    pub(crate) fn failure(&self) -> Option<TlsFailure> {
        if let Phase::Ended(failure) = self.phase { failure } else { None }
    }

    pub(crate) fn certificate(&self) -> Option<&Arc<PeerCertificate>> {
        self.certificate.as_ref()
    }

    /// Returns whether later settings trust the peer, or whoever may turn out to be the peer.
    pub(crate) fn is_trusted_by(&self, tls: &Tls) -> bool {
        match (&self.certificate, &self.phase) {
            (Some(certificate), _) => tls.trusts(certificate),
            (None, Phase::Handshaking(earlier, _)) => tls.trusts_all_of(earlier),
            (None, _) => !tls.demands_certificates(),
        }
    }
}

impl fmt::Debug for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layer").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The socket as rustls writes to it. A full one takes no bytes.
struct Output<'a, W>(&'a mut W);

impl<W: Wire> Write for Output<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.write_slices(slices).ok_or(ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn with_scratch<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    // An engine may be dropped while its thread ends.
    let mut scratch = SCRATCH.try_with(Cell::take).unwrap_or_default();
    scratch.resize(READ_BYTES, 0);
    let result = work(&mut scratch);
    let _ = SCRATCH.try_with(|place| place.set(scratch));
    result
}

/// Returns `most` bytes of `slices` behind the first `skipped`, or as many as there are. A few more go along, if they
/// are the last: payloads often are a power of two, and have a head besides.
fn part_of<'a>(slices: &'a [IoSlice<'_>], mut skipped: usize, most: usize) -> SmallVec<IoSlice<'a>, 64> {
    let rest = slices.iter().map(|slice| slice.len()).sum::<usize>() - skipped;
    let mut left = if rest <= most + most / 16 { rest } else { most };
    let mut part = SmallVec::new();
    for slice in slices {
        let bytes = slice.get(skipped..).unwrap_or_default();
        let bytes = &bytes[..bytes.len().min(left)];
        (skipped, left) = (skipped.saturating_sub(slice.len()), left - bytes.len());
        if !bytes.is_empty() {
            part.push(IoSlice::new(bytes));
        }
    }
    part
}

fn failure_of(error: &Error) -> TlsFailure {
    use {AlertDescription as Alert, CertificateError as Fault};
    match error {
        Error::InvalidCertificate(fault) => match fault {
            Fault::Expired
            | Fault::ExpiredContext { .. }
            | Fault::NotValidYet
            | Fault::NotValidYetContext { .. } => TlsFailure::Expired,
            Fault::UnknownIssuer => TlsFailure::UnknownAuthority,
            Fault::NotValidForName | Fault::NotValidForNameContext { .. } => TlsFailure::WrongName,
            _ => TlsFailure::BadCertificate,
        },
        Error::NoCertificatesPresented | Error::AlertReceived(Alert::CertificateRequired) => {
            TlsFailure::NoCertificate
        }
        Error::AlertReceived(Alert::CertificateExpired) => TlsFailure::OwnExpired,
        Error::AlertReceived(Alert::UnknownCA) => TlsFailure::OwnUntrusted,
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::AccessDenied,
        ) => TlsFailure::OwnRefused,
        _ => TlsFailure::Protocol,
    }
}
