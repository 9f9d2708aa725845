//! gRPC on one connection of HTTP/2. It never connects again by itself. This module must not know etcd's messages.

use std::io::ErrorKind;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{Ping, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use percent_encoding::percent_decode;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::fault::Fault;
use crate::members::Address;

/// A flag for compression, and the length.
const PREFIX_BYTES: usize = 5;
/// More than a page of the largest values that etcd takes by default. Memory is used only as the bytes arrive.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
const WINDOW_BYTES: u32 = 1 << 20;
const HEADER_BYTES_MAX: u32 = 64 << 10;

pub(crate) struct Channel {
    requests: SendRequest<Bytes>,
    origin: String,
    /// Sent with each call.
    pub(crate) token: Option<HeaderValue>,
    /// Moves the bytes. Dropping it closes the connection.
    _driver: JoinSet<()>,
}

/// A call whose request has left.
pub(crate) struct Call {
    output: SendStream<Bytes>,
    input: RecvStream,
    unread: BytesMut,
}

impl Channel {
    /// Returns when the other end has answered a ping. The kernel accepts connections for a frozen process too.
    pub(crate) async fn connect(address: &Address, tls: Option<TlsConnector>) -> Result<Self, Fault> {
        let socket = TcpStream::connect(address.socket).await?;
        socket.set_nodelay(true)?;
        let Some(tls) = tls else {
            return Self::begin(socket, format!("http://{}", address.member)).await.map_err(Fault::NoHttp);
        };
        let name = address.member.host().to_owned().try_into();
        let name = name.map_err(|_| Fault::Unexpected("no certificate can have this host name"))?;
        let socket = tls.connect(name, socket).await.map_err(|error| match error.kind() {
            ErrorKind::InvalidData => Fault::Tls(error),
            kind => std::io::Error::new(kind, format!("{error}; the member may not use TLS")).into(),
        })?;
        // Under TLS 1.3 a refusal of the client's certificate comes only after the handshake.
        Self::begin(socket, format!("https://{}", address.member)).await.map_err(|error| {
            match error.get_io().filter(|error| error.kind() == ErrorKind::InvalidData) {
                Some(alert) => Fault::Tls(std::io::Error::other(alert.to_string())),
                None => Fault::Tls(std::io::Error::other(format!(
                    "{error}; the member may want another certificate"
                ))),
            }
        })
    }

    async fn begin(
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        origin: String,
    ) -> Result<Self, h2::Error> {
        let (requests, mut connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            // An unread watch must leave room for the answers to other calls.
            .initial_connection_window_size(2 * WINDOW_BYTES)
            .max_header_list_size(HEADER_BYTES_MAX)
            .enable_push(false)
            .handshake(socket)
            .await?;
        let mut pings = connection.ping_pong().expect("a new connection has its pings");
        tokio::select! {
            biased;
            ended = &mut connection => return Err(ended.err().unwrap_or(h2::Reason::REFUSED_STREAM.into())),
            pong = pings.ping(Ping::opaque()) => pong?,
        };
        let mut driver = JoinSet::new();
        // Each call learns of a failure by itself.
        driver.spawn(async move { drop(connection.await) });
        Ok(Self { requests, origin, token: None, _driver: driver })
    }

    /// Returns whether a GOAWAY without an error has come. A proxy sends one to a connection that has reached its age.
    pub(crate) fn is_sent_away(&self) -> bool {
        let state = self.requests.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(state, Poll::Ready(Err(error)) if error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR))
    }

    /// Makes a call with one request and one response.
    pub(crate) async fn unary<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Fault> {
        self.open(method, request, true).await?.only().await
    }

    /// Uses a method of streams for one request and one response. The stream ends in order, because the server counts
    /// any other end as a failed request. It ends only after the response, because a proxy would not wait for that.
    pub(crate) async fn exchange<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Fault> {
        let mut call = self.stream(method, request).await?;
        let response = call.expect().await?;
        call.output.send_data(Bytes::new(), true)?;
        // The response stands, whatever status follows it.
        while let Ok(Some(())) = call.next().await {}
        Ok(response)
    }

    pub(crate) async fn stream(&self, method: &str, request: &impl Message) -> Result<Call, Fault> {
        self.open(method, request, false).await
    }

    async fn open(&self, method: &str, request: &impl Message, is_last: bool) -> Result<Call, Fault> {
        let head = Request::post(format!("{}/{method}", self.origin))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let head = self.token.iter().fold(head, |head, token| head.header("token", token));
        let head = head.body(()).map_err(|_| Fault::Unexpected("the member's name is no host of a URL"))?;
        let (response, mut output) = self.requests.clone().ready().await?.send_request(head, false)?;
        let body = request.encode_to_vec();
        let sent =
            output.send_data([&[0][..], &(body.len() as u32).to_be_bytes(), &body].concat().into(), is_last);
        // A refusal can come before the request has left, and says more than the failure to send.
        let (head, input) = response.await?.into_parts();
        status(&head.headers).transpose()?;
        if head.status != StatusCode::OK {
            return Err(Fault::Status(format!("the answer is HTTP {}", head.status)));
        }
        sent?;
        Ok(Call { output, input, unread: BytesMut::new() })
    }
}

impl Call {
    async fn only<T: Message + Default>(mut self) -> Result<T, Fault> {
        let response = self.expect().await?;
        match self.next::<()>().await? {
            None => Ok(response),
            Some(()) => Err(Fault::Unexpected("the call has two answers")),
        }
    }

    /// Returns the next response. Dropping the future loses nothing.
    pub(crate) async fn expect<T: Message + Default>(&mut self) -> Result<T, Fault> {
        self.next().await?.ok_or(Fault::Unexpected("the call has ended without an answer"))
    }

    /// Returns `None` after an orderly end.
    async fn next<T: Message + Default>(&mut self) -> Result<Option<T>, Fault> {
        loop {
            if let Some(message) = split_message(&mut self.unread)? {
                return Ok(Some(T::decode(message)?));
            }
            let Some(bytes) = self.input.data().await.transpose()? else { break };
            self.input.flow_control().release_capacity(bytes.len())?;
            self.unread.extend_from_slice(&bytes);
        }
        let trailers = self.input.trailers().await?;
        trailers.as_ref().and_then(status).ok_or(Fault::Unexpected("the answer is not gRPC"))??;
        Ok(None)
    }
}

/// Takes the first message from the bytes, if it is whole.
fn split_message(unread: &mut BytesMut) -> Result<Option<BytesMut>, Fault> {
    let Some(&[flag, a, b, c, d]) = unread.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if flag != 0 || length > MESSAGE_BYTES_MAX {
        return Err(Fault::Unexpected("the answer is not gRPC, or is too large"));
    }
    Ok((unread.len() >= PREFIX_BYTES + length).then(|| {
        unread.advance(PREFIX_BYTES);
        unread.split_to(length)
    }))
}

/// Returns the outcome of a call, if these headers state it.
fn status(headers: &HeaderMap) -> Option<Result<(), Fault>> {
    let code: u32 = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
    let message = headers.get("grpc-message").map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    let message = message.map_or_else(|| format!("gRPC status {code}"), Into::into);
    Some(if code == 0 { Ok(()) } else { Err(Fault::Status(message)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_whole_however_their_bytes_arrive() {
        let bytes = b"\0\0\0\0\x02hi\0\0\0\0\0\0\0\0\0\x01!\0\0";
        for size in 1..bytes.len() {
            let (mut unread, mut messages) = (BytesMut::new(), Vec::new());
            for chunk in bytes.chunks(size) {
                unread.extend_from_slice(chunk);
                messages.extend(std::iter::from_fn(|| split_message(&mut unread).unwrap()));
            }
            assert_eq!(messages, ["hi", "", "!"]);
        }
    }

    #[test]
    fn a_page_of_text_or_a_huge_length_is_refused_at_once() {
        for bytes in [&b"<html>"[..], b"\0\xff\xff\xff\xff"] {
            assert!(split_message(&mut bytes.into()).is_err());
        }
    }
}
