//! The transport of chitchat: sends and receives its messages in the encrypted datagrams of
//! [`frame`](super::frame).
//!
//! A node with another cluster id or time gets a *rejection* in response to its `Syn`, so that it
//! learns why it cannot join: chitchat's message `BadCluster`, with a [`Trailer`].

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable as _, Serializable as _};
use model::Clock;
use parking_lot::Mutex;
use strum::IntoEnumIterator as _;
use telemetry::LogThrottle;

use super::compression::{Compression, decompress};
use super::datagram_socket::DatagramSocket;
use super::dead_nodes::{DeadNodes, Expiry};
use super::frame::{FrameDecoder, FrameEncoder, FrameError, GossipKeys, session_and_time};
use super::load_shedding::LoadShedding;
use super::trailer::Trailer;
use crate::cluster_id::Admission;
use crate::ring::Shared;
use crate::time;

/// The size of the receive buffer: the longest possible UDP datagram, in bytes.
const MAX_DATAGRAM: usize = 65_535;
/// The least interval between two log lines with the same reason for rejected datagrams.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after an error of the socket, so that repeated errors do not use a whole CPU.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Creates chitchat's socket from one that is already bound.
#[derive(Debug)]
pub(super) struct EncryptedTransport {
    pub(super) socket: Arc<dyn DatagramSocket>,
    pub(super) keys: GossipKeys,
    /// The gossip interval.
    pub(super) round: Duration,
    /// A random number for this incarnation.
    pub(super) session: u64,
    pub(super) shared: Arc<Shared>,
    pub(super) dead_nodes: Arc<Mutex<DeadNodes>>,
}

#[derive(Debug)]
struct EncryptedSocket {
    socket: Arc<dyn DatagramSocket>,
    encoder: FrameEncoder,
    decoder: FrameDecoder,
    /// Authenticates datagrams whose time differs too much. It is separate, so that replayed
    /// datagrams cannot evict sessions from `decoder`.
    stale_decoder: FrameDecoder,
    compression: Compression,
    outgoing: LoadShedding,
    incoming: LoadShedding,
    session: u64,
    /// The timestamp of the last datagram, if a rejection has to be sent to its sender.
    rejection_due: Option<u64>,
    dead_nodes: Arc<Mutex<DeadNodes>>,
    /// The expiries for the response to the last message. chitchat responds before it receives the next one.
    expiries_due: Vec<Expiry>,
    shared: Arc<Shared>,
    buffer: Vec<u8>,
    logged: HashMap<FrameError, LogThrottle>,
}

#[async_trait]
impl Transport for EncryptedTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let logged = FrameError::iter().map(|reason| (reason, LogThrottle::new(LOG_INTERVAL)));
        Ok(Box::new(EncryptedSocket {
            socket: self.socket.clone(),
            encoder: FrameEncoder::new(self.keys.clone(), self.session),
            decoder: FrameDecoder::new(self.keys.clone()),
            stale_decoder: FrameDecoder::new(self.keys.clone()),
            shared: self.shared.clone(),
            session: self.session,
            compression: Compression::default(),
            outgoing: LoadShedding::new(self.round),
            incoming: LoadShedding::new(self.round),
            rejection_due: None,
            dead_nodes: self.dead_nodes.clone(),
            expiries_due: Vec::new(),
            buffer: vec![0; MAX_DATAGRAM],
            logged: logged.collect(),
        }))
    }
}

#[async_trait]
impl Socket for EncryptedSocket {
    /// Sends a message. Errors of the network are only logged: gossip repeats its messages, and
    /// chitchat would stop after an error.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        // An `Ack` has no heartbeats, and no node waits for it. Most have no changes either.
        if matches!(&message, ChitchatMessage::Ack { delta } if *delta == Default::default()) {
            return Ok(());
        }
        if self.may_skip(&message) && self.outgoing.skips(rand::random(), time::now()) {
            return Ok(());
        }
        let now = self.shared.clock.unix_millis().unsigned_abs();
        self.send_at(to, &message, now).await
    }

    /// Returns the next message of the cluster. Cancel-safe: there is no `await` between receiving
    /// a datagram and returning the message that it completes.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (length, from) = match self.socket.recv_from(&mut self.buffer).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::warn!(%error, "cannot receive gossip");
                    tokio::time::sleep(READ_PAUSE).await;
                    continue;
                }
            };
            match self.read(length, from) {
                Ok(None) => {}
                Ok(Some(message)) => {
                    if !(self.may_skip(&message)
                        && self.incoming.skips(rand::random(), time::now()))
                    {
                        return Ok((from, message));
                    }
                }
                Err(reason) => self.reject(reason, from),
            }
            if let Some(their_ms) = self.rejection_due.take() {
                // The rejection carries the sender's timestamp, so the sender does not reject it as
                // stale. The response to a replayed datagram is stale, so a replay cannot make a node
                // distrust its clock.
                self.send_at(from, &ChitchatMessage::BadCluster, their_ms)
                    .await?;
            }
        }
    }
}

impl EncryptedSocket {
    /// Returns whether a message begins an exchange while this node is short of CPU, and no heartbeat is late.
    fn may_skip(&self, message: &ChitchatMessage) -> bool {
        matches!(message, ChitchatMessage::Syn { .. })
            && self.shared.sheds_gossip(self.outgoing.late_after())
    }

    /// Sends a message with a time in the header of its datagrams.
    async fn send_at(
        &mut self,
        to: SocketAddr,
        message: &ChitchatMessage,
        header_ms: u64,
    ) -> anyhow::Result<()> {
        let is_syn = matches!(message, ChitchatMessage::Syn { .. });
        let expiries = match message {
            ChitchatMessage::SynAck { .. } => std::mem::take(&mut self.expiries_due),
            _ => Vec::new(),
        };
        let message = message.serialize_to_vec();
        let edited = self.dead_nodes.lock().edit_outgoing(&message, time::now());
        let mut message = edited.unwrap_or(message);
        let trailer = Trailer {
            cluster: self.shared.peers.lock().cluster_id(),
            time_ms: self.shared.clock.unix_millis(),
            accepts_many_parts: true,
            accepts_compression: true,
            accepts_expiries: true,
            expiries,
        };
        trailer.append_to(&mut message);
        // The next process at the address of a node that has stopped may run 0.2.0.
        if self.shared.has_live_member_at(to)
            && let Some(compressed) = self.compression.compress(to, &message, is_syn)
        {
            message = compressed;
        }
        for datagram in self.encoder.encode(&message, header_ms)? {
            match self.socket.send_to(&datagram, to).await {
                Ok(bytes) => self.shared.metrics.sent(to, bytes),
                Err(error) => tracing::debug!(%to, %error, "cannot send gossip"),
            }
        }
        Ok(())
    }

    /// Decodes the datagram in the buffer.
    fn read(
        &mut self,
        length: usize,
        from: SocketAddr,
    ) -> Result<Option<ChitchatMessage>, FrameError> {
        let datagram = self.buffer.get(..length).ok_or(FrameError::UnknownFormat)?;
        let (session, sent_ms) = session_and_time(datagram).ok_or(FrameError::UnknownFormat)?;
        let now_ms = self.shared.clock.unix_millis();
        let decoded = self.decoder.decode(datagram, now_ms.unsigned_abs());
        if decoded == Err(FrameError::Stale)
            && let Ok(Some(bytes)) = self.stale_decoder.decode(datagram, sent_ms)
            && let Ok((ChitchatMessage::Syn { .. }, Some(_))) =
                decompress(&bytes).and_then(|it| parse(&it))
        {
            self.rejection_due = Some(sent_ms);
        }
        let decoded = decoded?;
        self.shared.metrics.received(length);
        // A seed node can be this node under another address.
        let Some(bytes) = decoded.filter(|_| session != self.session) else {
            return Ok(None);
        };
        let bytes = decompress(&bytes)?;
        let edited = self.dead_nodes.lock().edit_incoming(&bytes, time::now());
        let (message, trailer) = parse(edited.as_deref().unwrap_or(&bytes))?;
        let trailer = trailer.as_ref();
        let accepts_compression = trailer.is_some_and(|trailer| trailer.accepts_compression);
        self.compression.record(from, accepts_compression);
        let cluster = trailer.map(|trailer| trailer.cluster);
        let time_ms = trailer.map_or(sent_ms as i64, |trailer| trailer.time_ms);
        let admission = self
            .shared
            .peers
            .lock()
            .receive(from, cluster, time_ms, time::now());
        match (admission, message) {
            (Admission::Rejected, message) => {
                self.rejection_due =
                    matches!(message, ChitchatMessage::Syn { .. }).then_some(sent_ms);
                Err(FrameError::OtherClusterId)
            }
            (_, ChitchatMessage::BadCluster) if time_ms.abs_diff(now_ms) > Clock::MAX_OFFSET_MS => {
                Err(FrameError::Stale)
            }
            (Admission::Undecided, _) | (_, ChitchatMessage::BadCluster) => Ok(None),
            (Admission::Accepted, message) => {
                self.exchange_expiries(&bytes, trailer);
                Ok(Some(message))
            }
        }
    }

    /// Adopts the expiries of an accepted message, and prepares those for the response.
    fn exchange_expiries(&mut self, message: &[u8], trailer: Option<&Trailer>) {
        self.expiries_due.clear();
        if let Some(trailer) = trailer.filter(|it| it.accepts_expiries) {
            let (mut dead_nodes, now) = (self.dead_nodes.lock(), time::now());
            dead_nodes.adopt(&trailer.expiries, now);
            self.expiries_due = dead_nodes.expiries_for(message, rand::random(), now);
        }
    }

    fn reject(&self, reason: FrameError, from: SocketAddr) {
        self.shared.metrics.rejected(reason, 1);
        self.shared.peers.lock().reject(from, reason, time::now());
        let throttle = self.logged.get(&reason);
        if let Some(suppressed) = throttle.and_then(LogThrottle::admit) {
            if reason == FrameError::OtherClusterId {
                tracing::error!(
                    %from,
                    suppressed,
                    "rejected a node with another cluster id; check memberlist.join_members and \
                     installation on both sides, or set memberlist.cluster_id if they are the same cluster"
                );
                return;
            }
            // The first byte of an unknown format may be the version of a later release.
            let is_unknown = reason == FrameError::UnknownFormat;
            let version = self.buffer.first().filter(|_| is_unknown);
            tracing::warn!(%from, %reason, version, suppressed, "gossip datagram rejected");
        }
    }
}

fn parse(mut bytes: &[u8]) -> Result<(ChitchatMessage, Option<Trailer>), FrameError> {
    let message = ChitchatMessage::deserialize(&mut bytes).map_err(|_| FrameError::Malformed)?;
    Ok((message, Trailer::read(bytes)))
}
