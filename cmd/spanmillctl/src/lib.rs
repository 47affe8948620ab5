//! The command-line tool for operators of spanmill. Each subcommand has its own module.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::ensure;
use clap::{Parser, Subcommand};

use crate::api_client::ApiClient;
use crate::options::Target;

mod api_client;
mod backup;
mod cardinality;
mod certificates;
mod changes;
mod check_config;
mod cluster_secret;
mod compare;
mod convert;
mod explain;
mod generator_commands;
mod hash_credential;
mod kafka;
mod log_level;
mod missing;
mod options;
mod overrides;
mod protobuf_json;
mod query;
mod ready;
mod red;
mod reference;
mod ring;
mod spool;
mod status;
mod tenants;
mod text_table;
mod trace;
mod trace_span;
mod usage;

/// Inspects and controls a running spanmill, and checks its configuration and data directory.
#[derive(Debug, Parser)]
#[command(version = concat!(env!("CARGO_PKG_VERSION"), " (commit: ", env!("SPANMILL_COMMIT"), ")"))]
#[command(after_help = CREDENTIALS_HELP)]
struct Args {
    #[command(subcommand)]
    command: Command,

    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(arg = options::hidden_tenant())]
    Backup(backup::Args),
    Cardinality(cardinality::Args),
    #[command(arg = options::hidden_tenant())]
    Changes(changes::Args),
    CheckConfig(check_config::Args),
    #[command(arg = options::hidden_tenant())]
    Compare(Box<compare::Args>),
    Convert(convert::Args),
    CreateClusterSecret(cluster_secret::Args),
    Explain(explain::Args),
    HashCredential(hash_credential::Args),
    #[command(arg = options::hidden_tenant())]
    LogLevel(log_level::Args),
    Missing(missing::Args),
    Overrides(Box<overrides::Args>),
    #[command(arg = options::hidden_tenant())]
    Plans(overrides::plans::Args),
    #[command(arg = options::hidden_tenant())]
    PrepareDownscale(generator_commands::PrepareDownscale),
    Query(query::Args),
    #[command(arg = options::hidden_tenant())]
    ReadOnly(generator_commands::ReadOnly),
    /// Exits with 0 if spanmill is ready, and otherwise with 1
    ///
    /// The variable SPANMILL_READY_URL takes precedence over SPANMILL_URL.
    Ready,
    Red(red::Args),
    Reference(reference::Args),
    Ring(ring::Args),
    Kafka(kafka::Args),
    #[command(arg = options::hidden_tenant())]
    Spool(spool::Args),
    Status(status::Args),
    Tenant(tenants::OneArgs),
    Tenants(tenants::Args),
    Trace(trace::Args),
    TraceSpan(trace_span::Args),
    Usage(usage::Args),
}

const CREDENTIALS_HELP: &str = "\
Credentials: SPANMILL_TOKEN has a bearer token. SPANMILL_CA_FILE, SPANMILL_CERT_FILE and SPANMILL_KEY_FILE name PEM \
files for TLS.";

impl Args {
    /// Returns the server and the tenant. The command line takes precedence over environment variables.
    fn target(&self, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Target> {
        let mut target = self.target.clone();
        match &self.command {
            Command::Cardinality(args) => target.add_argument(&args.tenant)?,
            Command::Overrides(args) => {
                target.add_argument(&args.tenant)?;
                ensure!(
                    target.tenant.is_none() || !args.is_for_many(),
                    "the command names one tenant and also selects many: remove one of the two"
                );
            }
            Command::Tenant(args) => args.name_tenant(&mut target)?,
            Command::Ready => target.url = target.url.or_else(|| variable("SPANMILL_READY_URL")),
            // With --tenant, users would expect these commands to leave other tenants out.
            Command::Backup(_)
            | Command::Changes(_)
            | Command::Compare(_)
            | Command::LogLevel(_)
            | Command::Plans(_)
            | Command::PrepareDownscale(_)
            | Command::ReadOnly(_)
            | Command::Spool(_) => {
                ensure!(
                    target.tenant.is_none(),
                    "this command does not take --tenant: see its --help"
                );
            }
            _ => {}
        }
        Ok(Target {
            url: target.url.or_else(|| variable("SPANMILL_URL")),
            tenant: target.tenant.or_else(|| variable("SPANMILL_TENANT")),
        })
    }
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let args: Args = manual::parse();
    let failure = match &args.command {
        Command::Overrides(args) => args.failure(),
        Command::Compare(_) => ExitCode::from(compare::FAILURE),
        Command::Status(_) => ExitCode::from(status::FAILURE),
        _ => ExitCode::FAILURE,
    };
    match run(args) {
        Ok((text, code)) => {
            let _ = std::io::stdout().write_all(text_table::printable_output(&text).as_bytes());
            code
        }
        Err(problem) => {
            let problem = text_table::printable_output(&format!("{problem:#}"));
            let _ = writeln!(std::io::stderr(), "spanmillctl: {problem}");
            failure
        }
    }
}

/// Runs a command, and returns the text to print and the exit code.
fn run(args: Args) -> anyhow::Result<(String, ExitCode)> {
    let target = args.target(options::variable)?;
    let client = || ApiClient::new(&target);
    let text = match args.command {
        Command::Backup(args) => return block_on(backup::run(&args, &client()?)),
        Command::Cardinality(args) => block_on(cardinality::run(&args, &client()?)),
        Command::Changes(args) => block_on(changes::run(&args, &client()?)),
        Command::CheckConfig(args) => check_config::run(&args),
        Command::Compare(args) => return block_on(compare::run(&args)),
        Command::Convert(args) => convert::run(&args),
        Command::CreateClusterSecret(args) => block_on(cluster_secret::run(&args)),
        Command::Explain(args) => Ok(explain::run(&args)?),
        Command::HashCredential(args) => hash_credential::run(&args),
        Command::LogLevel(args) => block_on(log_level::run(&args, &client()?)),
        Command::Missing(args) => block_on(missing::run(&args, &client()?)),
        Command::Overrides(args) => return block_on(overrides::run(&args, &client()?)),
        Command::Plans(args) => block_on(overrides::plans::run(&args, &client()?)),
        Command::PrepareDownscale(args) => block_on(args.run(&client()?)),
        Command::Query(args) => block_on(query::run(&args, &client()?)),
        Command::ReadOnly(args) => block_on(args.run(&client()?)),
        Command::Ready => block_on(ready::run(&client()?)),
        Command::Red(args) => block_on(red::run(&args, &client()?)),
        Command::Reference(args) => Ok(reference::run(&args)),
        Command::Kafka(args) => block_on(kafka::run(&args, &client()?)),
        Command::Ring(args) => block_on(ring::run(&args, &client()?)),
        Command::Spool(args) => spool::run(&args),
        Command::Status(args) => return block_on(status::run(&args, &client()?)),
        Command::Tenant(args) => block_on(tenants::one(&args, &client()?)),
        Command::Tenants(args) => block_on(tenants::run(&args, &client()?)),
        Command::Trace(args) => block_on(trace::run(&args, &client()?)),
        Command::TraceSpan(args) if args.live => block_on(trace_span::run_live(
            &args.for_tenant(target.tenant.as_deref())?,
            &client()?,
        )),
        Command::TraceSpan(args) => trace_span::run(&args.for_tenant(target.tenant.as_deref())?),
        Command::Usage(args) => block_on(usage::run(&args, target.tenant.is_some(), &client()?)),
    };
    Ok((text?, ExitCode::SUCCESS))
}

/// Runs a command that sends requests.
fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(command)
}

#[cfg(test)]
mod tests;
