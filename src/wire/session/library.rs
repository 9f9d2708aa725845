//! All that WebSocket takes from other crates: the headers of its frames, its key, and the syntax of HTTP. Without
//! the feature `websocket` nothing can be registered that calls these functions, and they refuse all input.

/// The kind of a WebSocket frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "websocket"), expect(dead_code, reason = "only the parser makes some"))]
pub(crate) enum Opcode {
    Continuation = 0,
    Text = 1,
    Binary = 2,
    Close = 8,
    Ping = 9,
    Pong = 10,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    pub(super) opcode: Opcode,
    pub(super) is_final: bool,
    pub(super) mask: Option<[u8; 4]>,
    pub(super) payload_bytes: u64,
}

/// The head of an HTTP request, without its fields.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestLine<'a> {
    pub(super) method: &'a str,
    pub(super) target: &'a str,
    pub(super) is_http_1_1: bool,
}

/// The bytes are not what the parser reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Invalid;

/// What was parsed and its length, or `None` if it is not whole yet.
pub(crate) type Parsed<T> = Result<Option<(T, usize)>, Invalid>;

pub(super) use self::calls::{accept_key, emit_header, parse_header, parse_request, parse_response};

#[cfg(feature = "websocket")]
mod calls {
    use std::io::Cursor;

    use httparse::Status;
    use tungstenite::protocol::frame::FrameHeader;

    use super::{Header, Invalid, Opcode, Parsed, RequestLine};

    const FIELDS_MAX: usize = 100;

    pub(crate) fn parse_header(bytes: &[u8]) -> Parsed<Header> {
        use Opcode::{Binary, Close, Continuation, Ping, Pong, Text};
        let mut cursor = Cursor::new(bytes);
        let Some((header, payload_bytes)) = FrameHeader::parse(&mut cursor).map_err(|_| Invalid)? else {
            return Ok(None);
        };
        let FrameHeader { is_final, rsv1: false, rsv2: false, rsv3: false, opcode, mask } = header else {
            return Err(Invalid);
        };
        let known = [Binary, Continuation, Text, Close, Ping, Pong];
        let opcode = known.into_iter().find(|each| *each as u8 == u8::from(opcode)).ok_or(Invalid)?;
        Ok(Some((Header { opcode, is_final, mask, payload_bytes }, cursor.position() as usize)))
    }

    pub(crate) fn emit_header(header: Header, out: &mut Vec<u8>) {
        let Header { opcode, is_final, mask, payload_bytes } = header;
        let header = FrameHeader { is_final, opcode: (opcode as u8).into(), mask, ..FrameHeader::default() };
        // Writing to a `Vec` cannot fail.
        let _ = header.format(payload_bytes, out);
    }

    pub(crate) fn accept_key(key: &[u8]) -> String {
        tungstenite::handshake::derive_accept_key(key)
    }

    pub(crate) fn parse_request<'a>(
        bytes: &'a [u8],
        mut field: impl FnMut(&str, &'a [u8]),
    ) -> Parsed<RequestLine<'a>> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        let Status::Complete(length) = request.parse(bytes).map_err(|_| Invalid)? else { return Ok(None) };
        request.headers.iter().for_each(|each| field(each.name, each.value));
        let (method, target) = request.method.zip(request.path).ok_or(Invalid)?;
        Ok(Some((RequestLine { method, target, is_http_1_1: request.version == Some(1) }, length)))
    }

    /// Returns the status code.
    pub(crate) fn parse_response<'a>(bytes: &'a [u8], mut field: impl FnMut(&str, &'a [u8])) -> Parsed<u16> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut response = httparse::Response::new(&mut fields);
        let Status::Complete(length) = response.parse(bytes).map_err(|_| Invalid)? else { return Ok(None) };
        response.headers.iter().for_each(|each| field(each.name, each.value));
        Ok(Some((response.code.ok_or(Invalid)?, length)))
    }
}

#[cfg(not(feature = "websocket"))]
mod calls {
    use super::{Header, Invalid, Parsed, RequestLine};

    pub(crate) fn parse_header(_: &[u8]) -> Parsed<Header> {
        Err(Invalid)
    }

    pub(crate) fn emit_header(_: Header, _: &mut Vec<u8>) {}

    pub(crate) fn accept_key(_: &[u8]) -> String {
        String::new()
    }

    pub(crate) fn parse_request<'a>(_: &'a [u8], _: impl FnMut(&str, &'a [u8])) -> Parsed<RequestLine<'a>> {
        Err(Invalid)
    }

    pub(crate) fn parse_response<'a>(_: &'a [u8], _: impl FnMut(&str, &'a [u8])) -> Parsed<u16> {
        Err(Invalid)
    }
}
