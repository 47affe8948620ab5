//! Logging to standard error, as logfmt or JSON. Each event is one line, whatever its strings
//! contain.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::str::FromStr;
use std::sync::OnceLock;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, reload};

mod format;
mod line;

use format::LineFormat;

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `ts=... level=info target=... msg="..." key=value`.
    #[default]
    Logfmt,
    /// One JSON object.
    Json,
}

/// The log level is neither a level nor a list of `target=level`.
#[derive(Debug, thiserror::Error)]
#[error("{origin}: {filter:?} is not one of debug, info, warn, error, or a list of target=level")]
pub struct LoggingError {
    /// The setting or environment variable.
    origin: &'static str,
    filter: String,
    source: tracing_subscriber::filter::ParseError,
}

/// A text is neither `logfmt` nor `json`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not one of logfmt, json")]
pub struct UnknownLogFormat(pub String);

/// The target of the lines about changes of the level. Every filter lets them pass.
pub const LEVEL_CHANGES: &str = "spanmill::log_level";

/// The prefix of the targets of all of spanmill's crates.
pub const OWN_TARGETS: &str = "spanmill";

/// The filter of the process's logger.
static FILTER: OnceLock<Filter> = OnceLock::new();

/// A filter that can be replaced. tracing caches its decision for each call site, so a line that is
/// switched off costs as little as with a fixed filter.
struct Filter {
    /// The setting or the environment variable, as it was given.
    configured: String,
    directives: String,
    handle: reload::Handle<EnvFilter, Registry>,
}

/// Starts writing log lines to standard error.
///
/// `level` is the setting `server.log_level`; the environment variable
/// `RUST_LOG` has precedence. If the process already has a logger, that one stays.
///
/// # Errors
///
/// [`LoggingError`] if the level cannot be read.
pub fn init(level: &str, format: LogFormat) -> Result<(), LoggingError> {
    let (layer, filter) = match std::env::var("RUST_LOG") {
        Ok(given) if !given.is_empty() => Filter::new("RUST_LOG", &given, &given)?,
        _ => Filter::new("server.log_level", level, &with_quiet_libraries(level))?,
    };
    let lines = tracing_subscriber::fmt::layer()
        .event_format(LineFormat(format))
        .fmt_fields(LineFormat(format))
        .with_ansi(false)
        .with_writer(std::io::stderr);
    // Fails only if there is a logger already, in tests that start several instances.
    if tracing_subscriber::registry()
        .with(layer)
        .with(lines)
        .try_init()
        .is_ok()
    {
        let _ = FILTER.set(filter);
    }
    Ok(())
}

/// Returns the level or the value of `RUST_LOG` with which the logger was started.
pub fn configured_level() -> Option<&'static str> {
    FILTER.get().map(|filter| filter.configured.as_str())
}

/// Gives some targets another level than the configured one, in place of those of the last call. Each
/// target is a prefix. Does nothing without a logger.
pub fn override_levels(levels: &[(&str, LevelFilter)]) {
    if let Some(filter) = FILTER.get() {
        filter.override_levels(levels);
    }
}

/// Logs panics as events instead of Rust's default output.
///
/// The backtrace is in the event if `RUST_BACKTRACE` asks for one.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or("panic without a message");
        let location = panic.location().map(ToString::to_string);
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then_some(backtrace);
        tracing::error!(
            location = location.as_deref(),
            backtrace = backtrace.map(tracing::field::display),
            "panic: {message}"
        );
    }));
}

fn parse_filter(origin: &'static str, directives: &str) -> Result<EnvFilter, LoggingError> {
    EnvFilter::builder()
        .parse(directives)
        .map_err(|source| LoggingError {
            origin,
            filter: directives.to_owned(),
            source,
        })
}

/// Returns the filter for a level. For `debug` and `trace`, libraries stay at `info`: they would log each
/// request or frame, and may include its credentials.
fn with_quiet_libraries(level: &str) -> String {
    match level {
        "debug" | "trace" => format!("info,{OWN_TARGETS}={level}"),
        _ => level.to_owned(),
    }
}

impl Filter {
    fn new(
        origin: &'static str,
        configured: &str,
        directives: &str,
    ) -> Result<(reload::Layer<EnvFilter, Registry>, Self), LoggingError> {
        parse_filter(origin, directives)?;
        let (layer, handle) = reload::Layer::new(combine(directives, &[]));
        let filter = Self {
            configured: configured.to_owned(),
            directives: directives.to_owned(),
            handle,
        };
        Ok((layer, filter))
    }

    fn override_levels(&self, levels: &[(&str, LevelFilter)]) {
        // Fails only if the logger is gone.
        let _ = self.handle.reload(combine(&self.directives, levels));
    }
}

/// Returns the filter with valid `directives`, in which `levels` replace those for the same targets.
fn combine(directives: &str, levels: &[(&str, LevelFilter)]) -> EnvFilter {
    // The longest target decides, so a configured one below a prefix would keep its level.
    let is_kept = |directive: &&str| {
        !levels
            .iter()
            .any(|(target, _)| directive.starts_with(target))
    };
    let mut all = Vec::from_iter(directives.split(',').filter(is_kept).map(str::to_owned));
    all.extend(
        levels
            .iter()
            .map(|(target, level)| format!("{target}={level}")),
    );
    all.push(format!("{LEVEL_CHANGES}=info"));
    EnvFilter::builder().parse_lossy(all.join(","))
}

impl FromStr for LogFormat {
    type Err = UnknownLogFormat;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "logfmt" => Ok(Self::Logfmt),
            "json" => Ok(Self::Json),
            other => Err(UnknownLogFormat(other.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests;
