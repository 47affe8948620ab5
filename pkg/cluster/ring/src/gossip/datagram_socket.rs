//! The network of gossip: a UDP socket with name resolution, or the replacement of a simulation.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use tokio::net::{UdpSocket, lookup_host};

/// A socket for datagrams.
#[async_trait]
pub trait DatagramSocket: fmt::Debug + Send + Sync + 'static {
    /// Sends a datagram; returns the number of bytes sent.
    ///
    /// # Errors
    ///
    /// The error of the network. Later datagrams may succeed.
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize>;

    /// Receives a datagram; returns its length and its sender. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The error of the network. Later datagrams may succeed.
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Resolves a host name or IP address, and adds a port. The default uses the resolver of the
    /// system.
    ///
    /// # Errors
    ///
    /// The error of the resolver. The name may be found later.
    async fn look_up(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(lookup_host((name, port)).await?.collect())
    }
}

#[async_trait]
impl DatagramSocket for UdpSocket {
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        UdpSocket::send_to(self, datagram, to).await
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (length, mut sender) = UdpSocket::recv_from(self, buffer).await?;
        // A socket on `::` reports IPv4 senders as `::ffff:a.b.c.d`, which no node advertises.
        sender.set_ip(sender.ip().to_canonical());
        Ok((length, sender))
    }
}
