//! Batched UDP I/O that replies from the address the query was sent to.
//!
//! For a socket bound to a wildcard address on a multihomed host, the kernel may pick a different
//! source address, and clients drop such responses. `IP_PKTINFO` and `IPV6_PKTINFO` pin the source
//! address.
//!
//! On Linux, one `recvmmsg` call reads up to [`BATCH_SIZE`] packets and shows whether more are
//! queued, and one `sendmmsg` call sends the responses. Other systems need one call per packet.

use nix::libc;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, RecvMsg, SockaddrStorage, sendmsg, setsockopt, sockopt,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Maximum number of packets read per system call.
pub const BATCH_SIZE: usize = 16;
/// Maximum packet size.
const MAX_PACKET_BYTES: usize = 65_535;

/// The client of a query and the local address it was sent to.
#[derive(Clone, Copy, Debug)]
pub struct UdpPeer {
    /// The client's address, as reported by the socket.
    pub client: SocketAddr,
    /// The query's destination address. `None` if the socket is bound to a specific address.
    local_ip: Option<IpAddr>,
}

/// A UDP socket with batched I/O.
pub struct BatchSocket {
    socket: UdpSocket,
    /// Whether the socket is bound to a wildcard address.
    is_wildcard: bool,
}

impl BatchSocket {
    /// Wraps a bound socket.
    ///
    /// # Errors
    /// Returns an error if packet info cannot be enabled on a wildcard socket.
    pub fn new(socket: UdpSocket) -> io::Result<BatchSocket> {
        let bound = socket.local_addr()?;
        let is_wildcard = bound.ip().is_unspecified();
        match bound {
            _ if !is_wildcard => {}
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(BatchSocket { socket, is_wildcard })
    }

    /// Allocates the receive buffer for one batch. Pages that no packet touches use no memory.
    pub fn new_buffer() -> Vec<u8> {
        vec![0; BATCH_SIZE * MAX_PACKET_BYTES]
    }

    /// Waits for packets and reads a batch into `packets`.
    ///
    /// # Errors
    /// Returns an error if waiting for readiness fails.
    pub async fn receive(&self, buffer: &mut [u8], packets: &mut Vec<(Vec<u8>, UdpPeer)>) -> io::Result<()> {
        while packets.is_empty() {
            self.socket.readable().await?;
            let taken = self.socket.try_io(Interest::READABLE, || {
                #[cfg(not(target_os = "linux"))]
                let receive = receive_singly;
                match receive(self.socket.as_raw_fd(), self.is_wildcard, buffer, packets)? {
                    BATCH_SIZE => Ok(()),
                    // The queue is drained, so clear readiness to save a system call.
                    _ => Err(io::ErrorKind::WouldBlock.into()),
                }
            });
            if taken.is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock) {
                // The error belongs to an earlier response, so keep receiving.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Sends a prefix of `responses` in one system call and returns how many were sent. Pass the
    /// rest to [`BatchSocket::send`], which waits for buffer space, reports errors and sets the
    /// source address.
    #[cfg(target_os = "linux")]
    pub fn send_batch(&self, responses: &[(Vec<u8>, UdpPeer)]) -> usize {
        use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};

        if self.is_wildcard || responses.len() < 2 {
            return 0;
        }
        let parts = responses
            .iter()
            .map(|(bytes, to)| (SocketAddrAny::from(to.client), [IoSlice::new(bytes)], SendAncillaryBuffer::default()));
        let mut parts: Vec<_> = parts.collect();
        let messages = parts.iter_mut().map(|(to, bytes, control)| MMsgHdr::new_with_addr(to, bytes, control));
        sendmmsg(&self.socket, &mut messages.collect::<Vec<_>>(), SendFlags::DONTWAIT).unwrap_or(0)
    }

    /// Returns 0, because only Linux has `sendmmsg`. Pass all responses to [`BatchSocket::send`].
    #[cfg(not(target_os = "linux"))]
    pub fn send_batch(&self, _responses: &[(Vec<u8>, UdpPeer)]) -> usize {
        0
    }

    /// Sends one response.
    ///
    /// # Errors
    /// Returns an error if the system call fails.
    pub async fn send(&self, bytes: &[u8], to: UdpPeer) -> io::Result<()> {
        loop {
            let sent = match to.local_ip {
                None => self.socket.try_send_to(bytes, to.client),
                Some(from) => {
                    let send = || send(self.socket.as_raw_fd(), bytes, from, to.client);
                    self.socket.try_io(Interest::WRITABLE, send)
                }
            };
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.socket.writable().await?,
                sent => return sent.map(drop),
            }
        }
    }
}

/// Reads up to [`BATCH_SIZE`] packets and returns how many there were.
#[cfg(target_os = "linux")]
fn receive(
    socket: RawFd,
    with_packet_info: bool,
    buffer: &mut [u8],
    packets: &mut Vec<(Vec<u8>, UdpPeer)>,
) -> io::Result<usize> {
    use nix::sys::socket::{MultiHeaders, recvmmsg};

    // Allocate new headers for each call, because the kernel overwrites their length fields.
    let space = with_packet_info.then(|| nix::cmsg_space!(libc::in6_pktinfo));
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(BATCH_SIZE, space);
    let mut slots = buffer.chunks_exact_mut(MAX_PACKET_BYTES);
    let mut parts: [_; BATCH_SIZE] = std::array::from_fn(|_| [IoSliceMut::new(slots.next().unwrap_or_default())]);
    let mut taken = 0;
    for message in recvmmsg(socket, &mut headers, &mut parts, MsgFlags::MSG_DONTWAIT, None)? {
        let packet = message.iovs().next().unwrap_or_default().to_vec();
        packets.extend(udp_peer(&message).map(|peer| (packet, peer)));
        taken += 1;
    }
    Ok(taken)
}

/// Reads up to [`BATCH_SIZE`] packets with one system call each, and returns how many there were.
#[cfg(any(test, not(target_os = "linux")))]
fn receive_singly(
    socket: RawFd,
    with_packet_info: bool,
    buffer: &mut [u8],
    packets: &mut Vec<(Vec<u8>, UdpPeer)>,
) -> io::Result<usize> {
    let mut space = with_packet_info.then(|| nix::cmsg_space!(libc::in6_pktinfo));
    for taken in 0..BATCH_SIZE {
        let mut parts = [IoSliceMut::new(buffer)];
        match nix::sys::socket::recvmsg(socket, &mut parts, space.as_deref_mut(), MsgFlags::MSG_DONTWAIT) {
            Ok(message) => {
                let packet = message.iovs().next().unwrap_or_default().to_vec();
                packets.extend(udp_peer(&message).map(|peer| (packet, peer)));
            }
            Err(nix::errno::Errno::EAGAIN) => return Ok(taken),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(BATCH_SIZE)
}

fn udp_peer(message: &RecvMsg<SockaddrStorage>) -> Option<UdpPeer> {
    let client = message.address.as_ref().and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
    });
    let local_ip = message.cmsgs().ok()?.find_map(|part| match part {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            // Only Linux fills in the local address; the destination may be a broadcast address.
            let local = if cfg!(target_os = "linux") { info.ipi_spec_dst } else { info.ipi_addr };
            Some(local.s_addr.to_ne_bytes().into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(info.ipi6_addr.s6_addr.into()),
        _ => None,
    });
    Some(UdpPeer { client: client?, local_ip })
}

fn send(socket: RawFd, bytes: &[u8], from: IpAddr, to: SocketAddr) -> io::Result<usize> {
    let (parts, to) = ([IoSlice::new(bytes)], SockaddrStorage::from(to));
    let flags = MsgFlags::empty();
    let sent = match from {
        IpAddr::V4(ip) => {
            let source = libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source };
            sendmsg(socket, &parts, &[ControlMessage::Ipv4PacketInfo(&info)], flags, Some(&to))
        }
        IpAddr::V6(ip) => {
            let info = libc::in6_pktinfo { ipi6_addr: libc::in6_addr { s6_addr: ip.octets() }, ipi6_ifindex: 0 };
            sendmsg(socket, &parts, &[ControlMessage::Ipv6PacketInfo(&info)], flags, Some(&to))
        }
    };
    sent.map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_agent::net::sockets;

    #[tokio::test]
    async fn response_is_sent_from_queried_address() {
        // Listing an IPv6 listener as well restricts the wildcard socket to its own family.
        let other = SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 0));
        for all in [&[][..], &[other]] {
            let socket = sockets::udp(SocketAddr::from(([0, 0, 0, 0], 0)), all).expect("a socket");
            let port = socket.local_addr().expect("bound").port();
            let packets = BatchSocket::new(socket).expect("packet info is enabled");
            for local_ip in ["127.0.0.1", "127.7.7.7"] {
                let client = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
                client.connect((local_ip, port)).await.expect("a route");
                client.send(b"question").await.expect("send succeeds");
                let mut received = Vec::new();
                packets.receive(&mut BatchSocket::new_buffer(), &mut received).await.expect("a packet");
                let [(packet, peer)] = &received[..] else { panic!("{received:?}") };
                assert_eq!(
                    (&packet[..], sockets::canonical(peer.client)),
                    (&b"question"[..], client.local_addr().expect("bound"))
                );
                packets.send(b"answer", *peer).await.expect("send succeeds");
                let mut buffer = [0; 64];
                let received = tokio::time::timeout(std::time::Duration::from_secs(30), client.recv(&mut buffer));
                assert_eq!(received.await.expect("a response from the queried address").expect("a packet"), 6);
            }
        }
    }

    #[tokio::test]
    async fn receiving_singly_returns_batches_with_their_addresses() {
        let other = SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 0));
        let socket = sockets::udp(SocketAddr::from(([0, 0, 0, 0], 0)), &[other]).expect("a socket");
        let server = SocketAddr::from(([127, 0, 0, 1], socket.local_addr().expect("bound").port()));
        let packets = BatchSocket::new(socket).expect("packet info is enabled");
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
        for number in 0..=BATCH_SIZE as u8 {
            client.send_to(&[number], server).await.expect("send succeeds");
        }
        let (mut buffer, mut received) = (BatchSocket::new_buffer(), Vec::new());
        for expected in [BATCH_SIZE, 1, 0] {
            let taken = receive_singly(packets.socket.as_raw_fd(), true, &mut buffer, &mut received);
            assert_eq!(taken.expect("the socket works"), expected);
        }
        assert_eq!(received.len(), BATCH_SIZE + 1);
        for (number, (packet, peer)) in (0..).zip(received) {
            assert_eq!(packet, [number]);
            assert_eq!((peer.client, peer.local_ip), (client.local_addr().expect("bound"), Some(server.ip())));
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn batch_send_stops_at_first_failure() {
        let socket = sockets::udp(SocketAddr::from(([127, 0, 0, 1], 0)), &[]).expect("a socket");
        let packets = BatchSocket::new(socket).expect("an address");
        let clients = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket"));
        let to = |client: usize| UdpPeer { client: clients[client].local_addr().expect("bound"), local_ip: None };
        let responses = [(vec![0], to(0)), (vec![0; 2], to(1)), (vec![0; MAX_PACKET_BYTES], to(0)), (vec![0], to(1))];
        assert_eq!(packets.send_batch(&responses), 2);
        assert_eq!(clients.each_ref().map(|client| client.recv(&mut [0; 9]).expect("a response")), [1, 2]);
    }

    #[tokio::test]
    async fn queued_packets_are_batched_and_later_ones_are_not_missed() {
        let socket = sockets::udp(SocketAddr::from(([127, 0, 0, 1], 0)), &[]).expect("a socket");
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
        client.connect(socket.local_addr().expect("bound")).await.expect("a route");
        let packets = BatchSocket::new(socket).expect("an address");
        let mut buffer = BatchSocket::new_buffer();
        for sizes in [&[BATCH_SIZE, BATCH_SIZE, 3][..], &[1], &[BATCH_SIZE], &[2]] {
            let all: usize = sizes.iter().sum();
            for number in 0..all {
                client.send(&[number as u8]).await.expect("send succeeds");
            }
            let (mut taken, mut numbers) = (Vec::new(), Vec::new());
            while numbers.len() < all {
                let mut received = Vec::new();
                let more = packets.receive(&mut buffer, &mut received);
                let more = tokio::time::timeout(std::time::Duration::from_secs(30), more).await;
                more.expect("more packets").expect("the socket works");
                taken.push(received.len());
                numbers.extend(received.into_iter().flat_map(|(packet, _)| packet));
            }
            assert_eq!((&taken[..], numbers), (sizes, (0..all as u8).collect()));
        }
    }
}
