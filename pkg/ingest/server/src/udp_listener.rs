//! A UDP listener: hands each datagram to a handler, several at a time.

use std::future::Future;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lifecycle::{Shutdown, TaskGroup};
use socket2::Type;
use telemetry::{Expected as _, LogThrottle};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::listener::{BindError, bind_socket};

/// The pause after a failure to receive.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(5);

/// The most datagrams that are read after the start of a shutdown. The socket's buffer holds fewer,
/// so only new ones are lost. Without a limit, a sender could delay the end of the process.
const MAX_AFTER_SHUTDOWN: usize = 10_000;

/// The number of datagrams of a port that are handled at the same time. Further ones stay in the
/// socket's buffer.
const MAX_CONCURRENT: usize = 256;

/// A UDP address that is bound, and not read yet.
#[derive(Debug)]
pub struct UdpListener {
    socket: UdpSocket,
    address: SocketAddr,
}

/// A received datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Datagram {
    /// The complete datagram.
    Whole(Bytes),
    /// It is longer than the limit, and was discarded.
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
}

impl UdpListener {
    /// Binds an address; `wanted_by` names the setting that has it. `buffer_bytes` is the size of
    /// the socket's receive buffer, which the system may reduce; 0 for the default of the system.
    ///
    /// # Errors
    ///
    /// [`BindError`], which names the setting and says what to do.
    pub fn bind(
        address: SocketAddr,
        wanted_by: &str,
        buffer_bytes: usize,
    ) -> Result<Self, BindError> {
        let (socket, address) = bind_socket(address, Type::DGRAM, wanted_by, |socket, address| {
            if buffer_bytes > 0 {
                socket.set_recv_buffer_size(buffer_bytes)?;
            }
            socket.bind(&address.into())
        })?;
        let socket = socket.into();
        Ok(Self { socket, address })
    }

    /// Returns the address. If its port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Calls `handle` for each datagram in the background until shutdown, and then for those that
    /// have arrived by then. Datagrams over `max_bytes` are reported as [`Datagram::TooLarge`].
    ///
    /// Each future that `handle` returns runs in a task of its own, up to a limit. Must be called
    /// within a Tokio runtime.
    pub fn serve<F: Future<Output = ()> + Send + 'static>(
        self,
        max_bytes: usize,
        shutdown: Shutdown,
        tasks: &TaskGroup,
        handle: impl FnMut(Datagram) -> F + Send + 'static,
    ) {
        match tokio::net::UdpSocket::from_std(self.socket) {
            Ok(socket) => {
                let handler = Handler {
                    handle,
                    slots: Arc::new(Semaphore::new(MAX_CONCURRENT)),
                    tasks: tasks.clone(),
                };
                tasks.spawn("datagrams", receive(socket, max_bytes, shutdown, handler));
            }
            Err(error) => {
                let address = self.address;
                tracing::error!(%address, %error, "cannot receive datagrams");
            }
        }
    }
}

/// Runs the handler for several datagrams at a time.
struct Handler<H> {
    handle: H,
    slots: Arc<Semaphore>,
    tasks: TaskGroup,
}

impl<F: Future<Output = ()> + Send + 'static, H: FnMut(Datagram) -> F> Handler<H> {
    async fn handle(&mut self, datagram: Datagram) {
        let slot = self.slots.clone().acquire_owned().await.ok().expected();
        let handled = (self.handle)(datagram);
        self.tasks.spawn("datagram", async move {
            let _slot = slot;
            handled.await;
        });
    }
}

async fn receive<F: Future<Output = ()> + Send + 'static>(
    socket: tokio::net::UdpSocket,
    max_bytes: usize,
    shutdown: Shutdown,
    mut handler: Handler<impl FnMut(Datagram) -> F>,
) {
    // One byte more than the limit: a datagram that fills the buffer is too long.
    let mut buffer = vec![0; max_bytes.saturating_add(1)];
    let throttle = LogThrottle::new(Duration::from_secs(10));
    loop {
        let received = tokio::select! {
            received = socket.recv(&mut buffer) => received,
            () = shutdown.requested() => break,
        };
        match received {
            Ok(length) => handler.handle(datagram(&buffer, length)).await,
            Err(error) => {
                if let Some(suppressed) = throttle.admit() {
                    tracing::warn!(%error, suppressed, "cannot receive datagrams, trying again");
                }
                sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }
    // Read the rest directly: Tokio may not have polled yet for datagrams that have arrived.
    let Ok(socket) = socket.into_std() else {
        return;
    };
    for count in 0..MAX_AFTER_SHUTDOWN {
        if count % 64 == 0 {
            // Other tasks of the shutdown must not wait: it has a deadline.
            tokio::task::yield_now().await;
        }
        match socket.recv(&mut buffer) {
            Ok(length) => handler.handle(datagram(&buffer, length)).await,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(_) => {}
        }
    }
}

fn datagram(buffer: &[u8], length: usize) -> Datagram {
    let limit = buffer.len() - 1;
    match buffer.get(..length) {
        Some(bytes) if length <= limit => Datagram::Whole(Bytes::copy_from_slice(bytes)),
        _ => Datagram::TooLarge { limit },
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    fn localhost() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 0))
    }

    #[tokio::test]
    async fn datagrams_that_arrived_before_shutdown_are_handled_and_none_is_truncated() {
        let datagrams = UdpListener::bind(localhost(), "test", 1 << 16).unwrap();
        let client = UdpSocket::bind(localhost()).unwrap();
        for bytes in [&b"abc"[..], b"", b"abcde", b"abcdef"] {
            client.send_to(bytes, datagrams.local_addr()).unwrap();
        }
        let received = Arc::new(Mutex::new(Vec::new()));
        let (shutdown, tasks) = (Shutdown::new(), TaskGroup::new());
        shutdown.trigger();
        let push = received.clone();
        datagrams.serve(5, shutdown, &tasks, move |datagram| {
            push.lock().push(datagram);
            std::future::ready(())
        });
        assert!(tasks.join(Duration::from_secs(60)).await.is_empty());
        assert_eq!(
            *received.lock(),
            [
                Datagram::Whole("abc".into()),
                Datagram::Whole("".into()),
                Datagram::Whole("abcde".into()),
                Datagram::TooLarge { limit: 5 },
            ]
        );
    }

    #[test]
    fn address_that_is_taken_names_the_setting() {
        let taken = UdpListener::bind(localhost(), "one", 0).unwrap();
        let error = UdpListener::bind(taken.local_addr(), "two", 0).unwrap_err();
        let text = error.to_string();
        assert!(
            text.starts_with("two: cannot listen on 127.0.0.1:"),
            "{text}"
        );
        assert!(text.ends_with("another process listens there"), "{text}");
    }
}
