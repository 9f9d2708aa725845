//! ZeroMQ contexts, opened on demand. A context has an authentication socket if it needs one. This module
//! counts sockets, and must not know what they are for.

use super::zap::ZapSocket;
use crate::io::error::IoError;

/// The most sockets of one context. Each takes three of the context's 1,023 places: for itself, its monitor and
/// the monitor's reader. The rest is for closed sockets that ZeroMQ has not removed yet.
const SOCKETS_MAX: usize = 300;

const _: () = assert!(3 * SOCKETS_MAX < 1023);

/// The contexts of one engine. Each runs two threads of ZeroMQ: one for I/O and one that closes sockets. A
/// context stays open once it is opened. Ending it would wait for its threads, and no turn may do that.
#[derive(Default)]
pub(super) struct Contexts {
    all: Vec<Shared>,
    /// The context whose authentication request was answered last.
    answered: usize,
}

struct Shared {
    /// Declared first, so that it is dropped first: dropping the context waits for all its sockets.
    authentication: Option<ZapSocket>,
    context: zmq::Context,
    sockets: usize,
}

impl Contexts {
    /// Returns the first context with room for another socket, and its number. Opens a context if all are full.
    /// The socket counts only after [`Contexts::take`].
    pub(super) fn with_room(&mut self) -> (usize, &zmq::Context) {
        let number =
            self.all.iter().position(|shared| shared.sockets < SOCKETS_MAX).unwrap_or(self.all.len());
        if number == self.all.len() {
            self.all.push(Shared { authentication: None, context: zmq::Context::new(), sockets: 0 });
        }
        (number, &self.all[number].context)
    }

    /// Opens the authentication socket of a context, unless it has one.
    pub(super) fn open_authentication(
        &mut self,
        number: usize,
        register: impl FnOnce(&zmq::Socket) -> Result<(), IoError>,
    ) -> Result<(), IoError> {
        let Shared { authentication, context, .. } = &mut self.all[number];
        if authentication.is_none() {
            let opened = ZapSocket::open(context)?;
            register(&opened.socket)?;
            *authentication = Some(opened);
        }
        Ok(())
    }

    /// Returns the next context with an authentication request, and reads the request. Starts after the context
    /// that was answered last, so that all get their turn.
    pub(super) fn next_request(&mut self) -> Option<usize> {
        let count = self.all.len();
        let mut others = (1..=count).map(|step| (self.answered + step) % count);
        self.answered =
            others.find(|at| self.all[*at].authentication.as_mut().is_some_and(ZapSocket::read))?;
        Some(self.answered)
    }

    pub(super) fn authentication(&mut self, number: usize) -> Option<&mut ZapSocket> {
        self.all.get_mut(number)?.authentication.as_mut()
    }

    /// Closes the authentication sockets. No socket may listen any more.
    pub(super) fn close_authentication(&mut self) {
        self.all.iter_mut().for_each(|shared| shared.authentication = None);
    }

    /// Returns whether an authentication request may be waiting.
    pub(super) fn has_requests(&self) -> bool {
        self.all.iter().filter_map(|shared| shared.authentication.as_ref()).any(ZapSocket::is_listed)
    }

    /// Returns whether a socket can be opened without another context.
    pub(super) fn have_room(&self) -> bool {
        self.all.iter().any(|shared| shared.sockets < SOCKETS_MAX)
    }

    /// Counts a socket that was opened.
    pub(super) fn take(&mut self, number: usize) {
        self.all[number].sockets += 1;
    }

    /// Stops counting a socket that is gone.
    pub(super) fn give_back(&mut self, number: usize) {
        self.all[number].sockets -= 1;
    }

    /// Returns how many contexts were opened.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }
}
