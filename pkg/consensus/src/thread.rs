//! Runs a node with tokio and a real file, on a thread of its own.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::TokioRuntime;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::AnswerError;
use crate::host::Host;
use crate::log::Shared;
use crate::node::Node;
use crate::store::{Disk, Opened};

/// The calls between nodes.
pub trait Transport: Send + Sync + 'static {
    /// Passes a request to [`Log::answer`](crate::Log::answer) of the node with this name. The future runs on the
    /// log's thread, must not block, and is dropped at its timeout.
    fn call(&self, to: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>>;
}

pub(crate) struct Thread {
    node: Arc<Node<RealHost>>,
    runtime: Handle,
    /// The thread has the only receiver.
    running: watch::Sender<()>,
}

struct RealHost {
    file: PathBuf,
    transport: Arc<dyn Transport>,
}

impl Thread {
    pub(crate) fn start(
        shared: Arc<Shared>,
        file: PathBuf,
        transport: Arc<dyn Transport>,
    ) -> io::Result<Self> {
        let file = std::path::absolute(&file).unwrap_or(file);
        let node = Arc::new(Node::new(shared, Arc::new(RealHost { file, transport })));
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name("raft-disk")
            .build()?;
        let (running, guard) = watch::channel(());
        let thread = Self {
            node: node.clone(),
            runtime: runtime.handle().clone(),
            running,
        };
        std::thread::Builder::new()
            .name("raft".to_owned())
            .spawn(move || {
                runtime.block_on(Box::pin(node.run()));
                drop((runtime, guard));
            })?;
        Ok(thread)
    }

    /// The box keeps the generic code of openraft out of the calling crate.
    #[inline(never)]
    pub(crate) fn answer(&self, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnswerError>> {
        // Unlike a handle, a set aborts its task if the caller gives up.
        let (node, mut task) = (self.node.clone(), JoinSet::new());
        task.spawn_on(async move { node.answer(request).await }, &self.runtime);
        Box::pin(async move {
            let answer = task.join_next().await.and_then(Result::ok);
            answer.ok_or(AnswerError::Unavailable)?
        })
    }

    pub(crate) async fn ended(&self) {
        self.running.closed().await;
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.node.shared.stop();
    }
}

impl Host for RealHost {
    type Runtime = TokioRuntime;

    async fn call(&self, to: &str, request: Bytes) -> io::Result<Bytes> {
        self.transport.call(to, request).await
    }

    fn open(&self) -> io::Result<Opened> {
        let open = || {
            let directory = self.file.parent().ok_or(io::ErrorKind::InvalidFilename)?;
            fs::create_dir_all(directory)?;
            let file = File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(&self.file)?;
            File::open(directory)?.sync_all()?;
            Disk::open(Arc::new(file))
        };
        open().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.file.display()))
        })
    }

    // The function of openraft's runtime would start a thread for each flush.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        Ok(tokio::task::spawn_blocking(work).await?)
    }
}

#[cfg(test)]
mod tests;
