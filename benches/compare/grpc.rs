//! gRPC as a client speaks it who measures: one connection, messages by hand.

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

/// What can go wrong on the way.
pub type Failure = Box<dyn Error + Send + Sync>;

/// Connects.
///
/// # Errors
/// Nobody who speaks HTTP/2 is there.
pub async fn connect<B>(stream: TcpStream) -> Result<SendRequest<B>, Failure>
where
    B: Body<Data: Send, Error: Into<Failure>> + Send + Unpin + 'static,
{
    stream.set_nodelay(true)?;
    handshake(stream).await
}

/// [`connect`] over any stream.
///
/// # Errors
/// The same.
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
/// The connection has ended.
pub async fn call<B, A>(sender: &mut SendRequest<B>, method: &str, body: B) -> Result<Answers<A>, Failure>
where
    B: Body<Data: Send, Error: Into<Failure>> + Send + Unpin + 'static,
{
    let request = Request::post(format!("http://bench/{method}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    Ok(Answers { answer: sender.send_request(request.body(body)?).await?, read: BytesMut::new(), kind: PhantomData })
}

/// A message as gRPC sends it: without compression, after its length.
pub fn framed(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    out.put_slice(&message.encode_to_vec());
    out.freeze()
}

/// The messages of an answer.
pub struct Answers<A> {
    answer: Response<Incoming>,
    read: BytesMut,
    kind: PhantomData<A>,
}

impl<A: Message + Default> Answers<A> {
    /// The next one; none after the last.
    ///
    /// # Errors
    /// The connection has ended, or what comes is something else.
    pub async fn next(&mut self) -> Result<Option<A>, Failure> {
        loop {
            if let Some(length) = self.read.get(1..5) {
                let end = 5 + u32::from_be_bytes(length.try_into()?) as usize;
                if self.read.len() >= end {
                    return Ok(Some(A::decode(&self.read.split_to(end)[5..])?));
                }
            }
            match self.answer.frame().await.transpose()? {
                Some(frame) => frame.into_data().into_iter().for_each(|data| self.read.extend_from_slice(&data)),
                None => return Ok(None),
            }
        }
    }

    /// Why there are no more.
    pub fn reason(&self) -> String {
        format!("{:?}", self.answer.headers().get("grpc-message"))
    }
}
