//! DNS over gRPC, used by dataplanes that act as the local DNS server (`spec/mesh.md` 17).

use crate::call::Call;
use prost::Message;
use std::net::{Ipv4Addr, SocketAddr};
use tonic::Status;
use tribune_dns::handle_packet;

/// `PROTOCOL_UDP`. For any other protocol, responses have the TCP size limit.
const UDP: i32 = 2;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Query {
    /// A DNS query in wire format (RFC 1035 4.1).
    #[prost(bytes = "vec", tag = "1")]
    packet: Vec<u8>,
    #[prost(int32, tag = "2")]
    protocol: i32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Reply {
    #[prost(bytes = "vec", tag = "1")]
    packet: Vec<u8>,
}

/// `DNSService/Query`: resolves a DNS query with the caller's ACL token.
pub async fn query(call: Call<Query>) -> Result<Reply, Status> {
    let source = call.dns.with_token(&call.token);
    // The address of the original DNS client is unknown.
    let client = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let response = handle_packet(&source, call.message.packet, client, call.message.protocol == UDP).await;
    let packet = response.ok_or_else(|| Status::invalid_argument("msg is not a valid DNS query"))?;
    Ok(Reply { packet })
}
