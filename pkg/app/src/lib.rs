//! Configures, starts and stops the spanmill process.
//!
//! This is the only crate that knows all others. The programs in `cmd/` call it.
//!
//! Start with [`run()`]. It loads an [`AppConfig`](config::AppConfig), `startup` builds a `Process`
//! from it, and `process::shutdown` has the steps of its end. `listeners` shows what each port serves.

pub mod config;
pub mod error;
pub mod version;

mod check;
mod component_metrics;
mod listeners;
mod process;
mod run;
mod startup;
mod uptime;

pub use check::{Report, check, check_text};
pub use component_metrics::metric_descriptions;
pub use config::{FlagSetting, Options, Target};
pub use error::StartError;
pub use run::{Exit, Shown, load, print_config, run, verify};
pub use tenant_config::layout::fill_blank_blocks;
