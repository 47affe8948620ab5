//! Tempo's command-line flags: some set a setting, the others are accepted but ignored, so that
//! Tempo's command lines work.

use std::ffi::OsString;

use app::FlagSetting;
use clap::{ArgAction, Args};

/// Prefixes of flags for modules of Tempo that spanmill does not have.
const OTHER_MODULES: [&str; 12] = [
    "backend-scheduler.",
    "backend-worker.",
    "block-builder.",
    "cache.",
    "compactor.",
    "ingester.",
    "live-store.",
    "querier.",
    "query-frontend.",
    "reporting.",
    "search.",
    "storage.trace.",
];

/// Flags with the names that they have in Tempo.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct TempoFlags {
    /// Lowest log level to write: debug, info, warn or error.
    #[arg(long = "log.level", value_name = "LEVEL", help_heading = HEADING)]
    log_level: Option<String>,

    /// Format of log lines: `logfmt` or `json`.
    #[arg(long = "log.format", value_name = "FORMAT", help_heading = HEADING)]
    log_format: Option<String>,

    /// Port of the HTTP API.
    #[arg(long = "server.http-listen-port", value_name = "PORT", help_heading = HEADING)]
    http_listen_port: Option<String>,

    /// Port for internal gRPC.
    #[arg(long = "server.grpc-listen-port", value_name = "PORT", help_heading = HEADING)]
    grpc_listen_port: Option<String>,

    /// Whether requests name their tenant in the header `X-Scope-OrgID`.
    #[arg(
        long = "multitenancy.enabled",
        alias = "auth.enabled",
        value_name = "true|false",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        help_heading = HEADING
    )]
    multitenancy_enabled: Option<String>,

    /// Prefix for the path of the generated metrics.
    #[arg(long = "http-api-prefix", value_name = "PATH", help_heading = HEADING)]
    http_api_prefix: Option<String>,

    /// How long to accept spans after SIGTERM, while /ready already fails.
    #[arg(long = "shutdown-delay", value_name = "DURATION", help_heading = HEADING)]
    shutdown_delay: Option<String>,

    /// Address of another node of the cluster, to join it. Can be repeated.
    #[arg(
        long = "memberlist.host-port",
        alias = "memberlist.join",
        value_name = "HOST:PORT",
        action = ArgAction::Append,
        help_heading = HEADING
    )]
    join_members: Vec<String>,

    /// UDP port for gossip.
    #[arg(long = "memberlist.bind-port", value_name = "PORT", help_heading = HEADING)]
    bind_port: Option<String>,

    #[arg(long = "mem-ballast-size-mbs", hide = true)]
    mem_ballast_size_mbs: Option<String>,

    #[arg(long = "mutex-profile-fraction", hide = true)]
    mutex_profile_fraction: Option<String>,

    #[arg(
        long = "block-profile-threshold",
        alias = "block-profile-rate",
        hide = true
    )]
    block_profile_threshold: Option<String>,

    #[arg(long = "memberlist.message-history-buffer-bytes", hide = true)]
    message_history_buffer_bytes: Option<String>,

    #[arg(
        long = "enable-go-runtime-metrics",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        hide = true
    )]
    enable_go_runtime_metrics: Option<String>,
}

pub(crate) const HEADING: &str = "Settings (override the configuration file)";

impl TempoFlags {
    /// Returns the settings that were set by flags.
    pub(crate) fn settings(&self) -> Vec<FlagSetting> {
        let members = (!self.join_members.is_empty()).then(|| self.join_members.join(","));
        let flags: [(&str, &'static [&'static str], &Option<String>); 9] = [
            ("log.level", &["server", "log_level"], &self.log_level),
            ("log.format", &["server", "log_format"], &self.log_format),
            (
                "server.http-listen-port",
                &["server", "http_listen_port"],
                &self.http_listen_port,
            ),
            (
                "server.grpc-listen-port",
                &["server", "grpc_listen_port"],
                &self.grpc_listen_port,
            ),
            (
                "multitenancy.enabled",
                &["multitenancy_enabled"],
                &self.multitenancy_enabled,
            ),
            (
                "http-api-prefix",
                &["http_api_prefix"],
                &self.http_api_prefix,
            ),
            ("shutdown-delay", &["shutdown_delay"], &self.shutdown_delay),
            (
                "memberlist.host-port",
                &["memberlist", "join_members"],
                &members,
            ),
            (
                "memberlist.bind-port",
                &["memberlist", "bind_port"],
                &self.bind_port,
            ),
        ];
        let flags = flags.into_iter();
        let setting = |(flag, path, value): (&str, _, &Option<String>)| {
            let value = value.clone()?;
            Some(FlagSetting {
                flag: format!("--{flag}={value}"),
                path,
                value,
            })
        };
        flags.filter_map(setting).collect()
    }

    /// Returns the flags that were used but have no effect.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let flags = [
            ("mem-ballast-size-mbs", &self.mem_ballast_size_mbs),
            ("mutex-profile-fraction", &self.mutex_profile_fraction),
            ("block-profile-threshold", &self.block_profile_threshold),
            (
                "memberlist.message-history-buffer-bytes",
                &self.message_history_buffer_bytes,
            ),
            ("enable-go-runtime-metrics", &self.enable_go_runtime_metrics),
        ];
        let flags = flags.into_iter().filter(|(_, value)| value.is_some());
        flags.map(|(flag, _)| format!("--{flag}")).collect()
    }
}

/// Separates the flags of Tempo's other modules from the remaining arguments. Returns the remaining
/// arguments, then the names of those flags. Expects flags with two dashes.
pub(crate) fn without_other_modules(
    args: impl IntoIterator<Item = OsString>,
) -> (Vec<OsString>, Vec<String>) {
    let (mut kept, mut ignored) = (Vec::new(), Vec::new());
    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next() {
        let flag = arg.to_str().and_then(|arg| arg.strip_prefix("--"));
        let flag = flag.filter(|flag| OTHER_MODULES.iter().any(|module| flag.starts_with(module)));
        let Some(flag) = flag else {
            kept.push(arg);
            continue;
        };
        match flag.split_once('=') {
            Some((name, _)) => ignored.push(format!("--{name}")),
            None => {
                ignored.push(format!("--{flag}"));
                // Skips the value of the flag. Boolean flags have none, so another flag follows.
                args.next_if(|next| !next.as_encoded_bytes().starts_with(b"-"));
            }
        }
    }
    (kept, ignored)
}
