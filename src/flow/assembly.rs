//! Puts a large record together from its pieces.

/// A record of which some pieces have arrived, in its packed form.
#[derive(Debug)]
pub(crate) struct Assembly {
    bytes: Vec<u8>,
    missing: usize,
    pub(crate) is_request: bool,
}

impl Assembly {
    /// Begins with the first piece. `missing` is the announced size of the parts. Memory grows only as they
    /// arrive.
    pub(crate) fn begin(mut buffer: Vec<u8>, preamble: &[u8], missing: usize, is_request: bool) -> Self {
        buffer.extend_from_slice(preamble);
        Self { bytes: buffer, missing, is_request }
    }

    /// Adds a piece. Returns false if it is empty, goes beyond the announced size, or finds no memory.
    pub(crate) fn add(&mut self, piece: &[u8]) -> bool {
        let fits = (1..=self.missing).contains(&piece.len()) && self.bytes.try_reserve(piece.len()).is_ok();
        if fits {
            self.bytes.extend_from_slice(piece);
            self.missing -= piece.len();
        }
        fits
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing == 0
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
