//! A protobuf codec for any pair of message types. Unlike tonic's codec, it reports a malformed
//! request as the client's error instead of an internal one.

use prost::Message;
use prost::bytes::Buf;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tribune_rpc::grpc_limits::ValueLimit;

/// Encodes the first type and decodes the second.
pub struct Messages<Out, In>(ValueLimit, PhantomData<(Out, In)>);

impl<Out, In> Messages<Out, In> {
    /// A codec that rejects requests with more values than `limit` allows.
    pub fn new(limit: ValueLimit) -> Self {
        Messages(limit, PhantomData)
    }
}

impl<Out: Message + 'static, In: Message + Default + 'static> Codec for Messages<Out, In> {
    type Encode = Out;
    type Decode = In;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::new(self.0)
    }

    fn decoder(&mut self) -> Self {
        Self::new(self.0)
    }
}

impl<Out: Message, In> Encoder for Messages<Out, In> {
    type Item = Out;
    type Error = Status;

    fn encode(&mut self, message: Out, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(into).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<Out, In: Message + Default> Decoder for Messages<Out, In> {
    type Item = In;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<In>, Status> {
        self.0.decode(&from.copy_to_bytes(from.remaining())).map(Some)
    }
}
