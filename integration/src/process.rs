//! Child processes that are killed at the end of their test.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::process::{Child, Command};

use crate::polling::{block_until, eventually, test_timeout};

mod signals;

pub use self::signals::send_signal;
pub(crate) use self::signals::wait_for_handler;

/// A running program whose output goes to a file.
///
/// It is killed when dropped. Then its log is printed, because a successful test stops its processes
/// itself.
#[derive(Debug)]
pub struct Process {
    name: &'static str,
    child: Child,
    log: PathBuf,
    stopped: bool,
}

impl Process {
    /// Starts `program` with its standard output and error in `<name>.log` of `directory`,
    /// which is also its working directory.
    ///
    /// # Errors
    ///
    /// If the program cannot be started.
    pub fn start(
        name: &'static str,
        program: &Path,
        arguments: &[String],
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let log = directory.join(format!("{name}.log"));
        let output = File::create(&log)?;
        let child = Command::new(program)
            .args(arguments)
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Self {
            name,
            child,
            log,
            stopped: false,
        })
    }

    /// Returns the output so far.
    #[must_use]
    pub fn log(&self) -> String {
        // The process may be in the middle of writing a character.
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits until the output contains `text`. A metric or a response can show an event before the log does.
    ///
    /// # Errors
    ///
    /// If it does not before the test timeout expires.
    pub async fn logged(&self, text: &str) -> anyhow::Result<()> {
        eventually(&format!("{} to log {text:?}", self.name), || async {
            ensure!(self.log().contains(text), "the log lacks it");
            Ok(())
        })
        .await
    }

    /// Returns an error with the log if the process has ended.
    ///
    /// # Errors
    ///
    /// The exit status and the log.
    pub fn ensure_running(&mut self) -> anyhow::Result<()> {
        let ended = self.child.try_wait()?;
        ensure!(
            ended.is_none(),
            "{} ended with {ended:?}; it printed\n{}",
            self.name,
            self.log()
        );
        Ok(())
    }

    /// Returns the process id.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn id(&self) -> anyhow::Result<u32> {
        let id = self.child.id();
        id.with_context(|| format!("{} has ended", self.name))
    }

    /// Returns the CPU time that the process has used.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn cpu(&self) -> anyhow::Result<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.id()?))?;
        // The name in parentheses can contain spaces. The 12th and 13th values after it are user and
        // system time in ticks of 10 ms: https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html
        let (_, numbers) = stat.rsplit_once(')').context("no name")?;
        let ticks = numbers.split_whitespace().skip(11).take(2);
        let ticks: Result<Vec<u64>, _> = ticks.map(str::parse).collect();
        Ok(Duration::from_millis(ticks?.iter().sum::<u64>() * 10))
    }

    /// Sends a signal by its name, such as `TERM`, and waits as [`send_signal`] does.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub async fn signal(&self, signal: &str) -> anyhow::Result<()> {
        let sent = send_signal(self.id()?, signal).await;
        sent.with_context(|| format!("cannot signal {}", self.name))
    }

    /// Waits for the end of the process.
    ///
    /// # Errors
    ///
    /// If it has not ended before the test timeout expires.
    pub async fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        let status = tokio::time::timeout(test_timeout(), self.child.wait())
            .await
            .with_context(|| format!("{} does not end", self.name))??;
        self.stopped = true;
        Ok(status)
    }

    /// Sends SIGTERM and waits for the end of the process.
    ///
    /// # Errors
    ///
    /// As [`Process::signal`] and [`Process::wait`].
    pub async fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        self.ensure_running()?;
        self.signal("TERM").await?;
        self.wait().await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.stopped {
            // Until its end, the process answers requests, and uses its ports and its directory.
            let _ = self.child.start_kill();
            let _ = block_until("the end", || self.child.try_wait()?.context("it runs"));
            eprintln!("--- log of {}\n{}---", self.name, self.log());
        }
    }
}
