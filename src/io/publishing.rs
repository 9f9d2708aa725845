//! The calls on a publisher's socket. libzmq only sends messages, and all else needs the direct transport.

use super::direct::Record;
use super::error::Unpublished;
use super::socket::{SocketId, Status, SubscriberCounts};
use super::transport::{Io, Sockets};
use crate::fanout::TopicTable;

impl Io {
    /// Sends one message on a PUB socket of libzmq.
    #[inline]
    pub(crate) fn broadcast(
        &mut self,
        socket: SocketId,
        topic: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), Unpublished> {
        let Sockets::Libzmq(sockets) = &mut self.sockets else { return Err(Unpublished::NoSocket) };
        // A full queue drops and never refuses, so this fails only if the socket is closed.
        sockets
            .send(socket, None, topic, parts, &mut self.shared.anchors.sent)
            .map_err(|_| Unpublished::NoSocket)
    }

    /// Publishes a record on the direct transport, where it may wait for a flush. No queue drops one that
    /// `is_lossless`. If that is refused for lack of room, [`SocketEvent::Writable`] follows.
    #[inline]
    pub(crate) fn publish(
        &mut self,
        socket: SocketId,
        record: Record<'_>,
        is_lossless: bool,
    ) -> Result<(), Unpublished> {
        let Sockets::Direct(sockets) = &mut self.sockets else { return Err(Unpublished::NoSocket) };
        sockets
            .publish(&mut self.shared, socket, |publisher, pool| publisher.publish(pool, record, is_lossless))
    }

    /// Publishes a message of the engine on the direct transport.
    pub(crate) fn publish_status(&mut self, socket: SocketId, status: Status) -> Result<(), Unpublished> {
        let Sockets::Direct(sockets) = &mut self.sockets else { return Err(Unpublished::NoSocket) };
        sockets.publish(&mut self.shared, socket, |publisher, pool| {
            publisher.publish_status(pool, status);
            Ok(())
        })
    }

    /// Returns the topics of a publisher on the direct transport, unless it is classic.
    pub(crate) fn topics(&self, socket: SocketId) -> Option<&TopicTable> {
        self.own()?.topics(socket)
    }

    /// Lets a socket that is about to close take as many more records as [`Limits`] say, whatever the kernel takes. A
    /// publisher then drops nothing more for a full queue, and queues the rest of its replays.
    pub(crate) fn allow_last(&mut self, socket: SocketId) {
        if let Sockets::Direct(sockets) = &mut self.sockets {
            sockets.allow_last(&mut self.shared, socket);
        }
    }

    /// Drops the message that a publisher retains for a topic. Returns whether there was one.
    pub(crate) fn forget_retained(&mut self, socket: SocketId, topic: &[u8]) -> bool {
        let Sockets::Direct(sockets) = &mut self.sockets else { return false };
        sockets.forget_retained(&mut self.shared, socket, topic)
    }

    /// Returns how many records a publisher has dropped in all, and its subscribers, if it knows them.
    pub(crate) fn subscribers(
        &self,
        socket: SocketId,
    ) -> Option<(u64, impl Iterator<Item = SubscriberCounts>)> {
        self.own()?.subscribers(socket)
    }

    /// Returns how many subscribers want a topic, and the longest of their queues, if the publisher knows them.
    pub(crate) fn reach(&self, socket: SocketId, topic: &[u8]) -> Option<(usize, usize)> {
        self.own()?.reach(socket, topic)
    }

    /// Returns the length of the longest filter of any subscriber that matches a topic, if the publisher knows the filters.
    pub(crate) fn longest_filter(&self, socket: SocketId, topic: &[u8]) -> Option<usize> {
        self.own()?.longest_filter(socket, topic)
    }
}
