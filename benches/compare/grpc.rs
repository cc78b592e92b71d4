//! A minimal gRPC client for benchmarks, with one connection and manual message framing.

use crate::load::Duplex;
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::error::Error;
use std::marker::PhantomData;
use tokio::net::TcpStream;

/// Any transport or decoding error.
pub type Failure = Box<dyn Error + Send + Sync>;

/// Opens an HTTP/2 connection over `stream`.
///
/// # Errors
/// Returns an error if the HTTP/2 handshake fails.
pub async fn connect<B>(stream: TcpStream) -> Result<SendRequest<B>, Failure>
where
    B: Body<Data: Send, Error: Into<Failure>> + Send + Unpin + 'static,
{
    stream.set_nodelay(true)?;
    handshake(stream).await
}

/// Performs the HTTP/2 handshake over any stream.
///
/// # Errors
/// Returns an error if the handshake fails.
pub async fn handshake<B>(stream: impl Duplex + 'static) -> Result<SendRequest<B>, Failure>
where
    B: Body<Data: Send, Error: Into<Failure>> + Send + Unpin + 'static,
{
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Calls a method, given as `package.Service/Method`.
///
/// # Errors
/// Returns an error if the connection is closed.
pub async fn call<B, A>(sender: &mut SendRequest<B>, method: &str, body: B) -> Result<ResponseStream<A>, Failure>
where
    B: Body<Data: Send, Error: Into<Failure>> + Send + Unpin + 'static,
{
    let request = Request::post(format!("http://bench/{method}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    Ok(ResponseStream {
        response: sender.send_request(request.body(body)?).await?,
        buffer: BytesMut::new(),
        kind: PhantomData,
    })
}

/// Encodes a message as an uncompressed, length-prefixed gRPC frame.
pub fn framed(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    out.put_slice(&message.encode_to_vec());
    out.freeze()
}

/// The message stream of a gRPC response.
pub struct ResponseStream<A> {
    response: Response<Incoming>,
    buffer: BytesMut,
    kind: PhantomData<A>,
}

impl<A: Message + Default> ResponseStream<A> {
    /// Returns the next message, or `None` at the end of the stream.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or the message cannot be decoded.
    pub async fn next(&mut self) -> Result<Option<A>, Failure> {
        loop {
            if let Some(length) = self.buffer.get(1..5) {
                let end = 5 + u32::from_be_bytes(length.try_into()?) as usize;
                if self.buffer.len() >= end {
                    return Ok(Some(A::decode(&self.buffer.split_to(end)[5..])?));
                }
            }
            match self.response.frame().await.transpose()? {
                Some(frame) => frame.into_data().into_iter().for_each(|data| self.buffer.extend_from_slice(&data)),
                None => return Ok(None),
            }
        }
    }

    /// Returns the `grpc-message` header, which explains why the stream ended.
    pub fn reason(&self) -> String {
        format!("{:?}", self.response.headers().get("grpc-message"))
    }
}
