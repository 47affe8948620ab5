//! A remote-write destination (1.0 and 2.0) for tests. It stores all samples, checks that the sender
//! follows the protocol, and responds as the test specifies.

mod faults;
mod listener;
mod protocol;
mod received;
mod request_history;
mod series_index;
mod sink_response;
mod version_2;

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::ensure;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub use faults::{Faults, When};
pub use protocol::Version;
pub use received::{Received, ReceivedExemplar, ReceivedRequest, ReceivedSeries};
use request_history::InFlight;
pub use sink_response::SinkResponse;
pub use version_2::ReceivedMetadata;

use crate::polling::eventually;
use crate::ports::Port;

/// A destination on a reserved port. It stops when it is dropped.
#[derive(Debug)]
pub struct RemoteWriteSink {
    port: Port,
    /// The address to listen on.
    ip: Ipv4Addr,
    shared: Arc<Shared>,
    /// The runtime of the listener and all connections; `None` while the destination is stopped.
    /// Dropping it closes them at once.
    runtime: Mutex<Option<Runtime>>,
}

#[derive(Debug, Default)]
struct Shared {
    received: Mutex<Received>,
    responses: Mutex<VecDeque<SinkResponse>>,
    faults: Mutex<Faults>,
    always: Mutex<Option<SinkResponse>>,
    in_flight: InFlight,
    /// Notifies held requests that they can be answered.
    release_held: watch::Sender<()>,
}

impl RemoteWriteSink {
    /// Starts a destination that responds with 204.
    ///
    /// # Errors
    ///
    /// If it cannot listen.
    pub async fn start() -> anyhow::Result<Self> {
        Self::start_with(Faults::new()).await
    }

    /// Starts a destination that responds by these rules, and with 204 if none applies.
    ///
    /// # Errors
    ///
    /// If it cannot listen.
    pub async fn start_with(faults: Faults) -> anyhow::Result<Self> {
        Self::start_at(Ipv4Addr::LOCALHOST, faults).await
    }

    /// Does the same on another address.
    ///
    /// # Errors
    ///
    /// If it cannot listen.
    pub async fn start_at(ip: Ipv4Addr, faults: Faults) -> anyhow::Result<Self> {
        let sink = Self {
            port: Port::reserve()?,
            ip,
            shared: Arc::default(),
            runtime: Mutex::new(None),
        };
        sink.set_faults(faults);
        sink.bring_up().await?;
        Ok(sink)
    }

    /// Returns the URL for remote write.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}/api/v1/write", self.address())
    }

    fn address(&self) -> SocketAddr {
        (self.ip, self.port.number()).into()
    }

    /// Replaces the rules.
    pub fn set_faults(&self, faults: Faults) {
        *self.shared.faults.lock() = faults;
    }

    /// Responds to the held requests.
    pub fn release_held(&self) {
        // Waits for a request whose response is chosen, but which does not listen for its release yet.
        let _received = self.received();
        self.shared.release_held.send_replace(());
    }

    /// Accepts metrics that spanmill itself never generates: without help text or start timestamp,
    /// and with the value NaN.
    pub fn take_any_metric(&self) {
        self.shared.received.lock().takes_any_metric = true;
    }

    /// From now on, checks that this label of every series equals the `X-Scope-OrgID` of its request.
    pub fn check_tenant_label(&self, name: &str) {
        self.shared.received.lock().tenant_label = Some(name.to_owned());
    }

    /// From now on, accepts samples that are older than the last one of their series, and concurrent requests with
    /// the same series, like a destination with an out-of-order window.
    pub fn accept_late_samples(&self) {
        self.shared.received.lock().accepts_late_samples = true;
    }

    /// Sets the responses to the next requests, one for each. They take precedence over rules.
    pub fn respond_next(&self, responses: impl IntoIterator<Item = SinkResponse>) {
        self.shared.responses.lock().extend(responses);
    }

    /// Sets the response to all requests to which no rule applies; `None` means 204.
    pub fn always_respond(&self, response: Option<SinkResponse>) {
        *self.shared.always.lock() = response;
    }

    /// Stops listening and closes all connections, like a destination that is down.
    pub fn take_down(&self) {
        if let Some(runtime) = self.runtime.lock().take() {
            // A drop waits until all tasks and their sockets are gone. Tokio forbids that on the thread of a test.
            let _ = std::thread::spawn(move || drop(runtime)).join();
        }
    }

    /// Listens again, on the same port.
    ///
    /// # Errors
    ///
    /// If it cannot.
    pub async fn bring_up(&self) -> anyhow::Result<()> {
        // A child process that is just starting can still have a copy of the previous listener.
        let listener = eventually("the sink's port", || async {
            Ok(std::net::TcpListener::bind(self.address())?)
        })
        .await?;
        listener.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("remote-write-sink")
            .enable_all()
            .build()?;
        let shared = self.shared.clone();
        runtime.spawn(async move {
            match tokio::net::TcpListener::from_std(listener) {
                Ok(listener) => match listener::serve(listener, shared).await {},
                Err(error) => eprintln!("remote-write sink cannot listen: {error}"),
            }
        });
        *self.runtime.lock() = Some(runtime);
        Ok(())
    }

    /// Returns everything received so far. Requests wait while the guard is held.
    pub fn received(&self) -> MutexGuard<'_, Received> {
        self.shared.received.lock()
    }

    /// Waits until `condition` returns `Ok` for the received data, and returns that value.
    ///
    /// # Errors
    ///
    /// The last error of `condition`, if the test timeout expires.
    pub async fn eventually<T>(
        &self,
        what: &str,
        condition: impl Fn(&Received) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        eventually(what, || async {
            let begin = Instant::now();
            let result = condition(&self.received());
            if result.is_err() {
                // Requests wait during the check, so leave them at least as much time.
                sleep(begin.elapsed()).await;
            }
            result
        })
        .await
    }

    /// Checks that all requests followed the protocol.
    ///
    /// # Errors
    ///
    /// All violations.
    pub fn check_protocol(&self) -> anyhow::Result<()> {
        let violations = &self.received().violations;
        ensure!(
            violations.is_empty(),
            "{} violations of the protocol:\n{}",
            violations.len(),
            violations.join("\n")
        );
        Ok(())
    }
}

impl Drop for RemoteWriteSink {
    fn drop(&mut self) {
        self.take_down();
    }
}

#[cfg(test)]
mod tests;
