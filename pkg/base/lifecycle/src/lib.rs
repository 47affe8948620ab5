//! Task groups, a shutdown signal, parallel work on several threads, back-off, and changes of files that
//! survive a power failure.

mod backoff;
pub mod durable_files;
mod parallel;
pub mod shutdown;
pub mod task_group;

pub use backoff::Backoff;
pub use parallel::run_in_parallel;
pub use shutdown::Shutdown;
pub use task_group::TaskGroup;
