//! Takes the place of `memory.rs` on systems without sealed files. The types have no values, so connections stay on their sockets.

use std::io::{self, Read};

use super::{Attachment, Word};

#[derive(Debug)]
pub(in crate::io) enum SealedFile {}

impl SealedFile {
    pub(in crate::io) fn create(_: usize) -> Option<Self> {
        None
    }

    pub(in crate::io) fn bytes(&self) -> usize {
        match *self {}
    }

    pub(in crate::io) fn map(&self) -> Option<Mapping> {
        match *self {}
    }

    pub(in crate::io) fn send<S>(&self, _: &S, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(in crate::io) fn receive(mut socket: impl Read, into: &mut [u8]) -> io::Result<(usize, Attachment)> {
        Ok((socket.read(into)?, Attachment::None))
    }
}

#[derive(Debug)]
pub(in crate::io) struct Mapping(SealedFile);

impl Mapping {
    pub(in crate::io) fn word(&self, _: usize) -> &Word {
        match self.0 {}
    }

    pub(in crate::io) fn copy_in(&mut self, _: usize, _: &[u8]) {
        match self.0 {}
    }

    pub(in crate::io) fn copy_out(&self, _: usize, _: &mut [u8]) {
        match self.0 {}
    }
}
