//! `spanmillctl spool`: reads the spool on disk and shows undelivered samples by tenant and
//! destination.

use std::path::PathBuf;

use model::TenantId;
use remote_write::inspect::{SpoolContents, destination_key, inspect};

mod spool_json;
mod spool_tables;

/// Shows the samples on disk that remote write has not delivered yet
///
/// Reads the data directory of a stopped or running spanmill and changes nothing. LOST is the
/// number of samples that cannot be read, UNREADABLE the number of files that cannot be read at
/// all.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The data directory (storage.path), or its subdirectory `spool`
    #[arg(value_name = "DIR")]
    directory: PathBuf,

    /// Name of a remote_write entry, or its URL if it has no name. The spool has only hashes of
    /// the names; the output shows the names given here. Can be repeated
    #[arg(long = "destination", value_name = "NAME")]
    destinations: Vec<String>,

    /// Print JSON, with times in milliseconds since the Unix epoch
    #[arg(long)]
    json: bool,
}

/// The spool of each tenant.
type Tenants = [(TenantId, SpoolContents)];

/// Runs the command and returns the text to print.
pub(crate) fn run(args: &Args) -> anyhow::Result<String> {
    let subdirectory = args.directory.join("spool");
    let directory = match subdirectory.is_dir() {
        true => &subdirectory,
        false => &args.directory,
    };
    let tenants = inspect(directory)?;
    let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    anyhow::ensure!(
        !tenants.is_empty() || !files.any(|it| it.path().extension() == Some("segment".as_ref())),
        "{} has the files of one tenant; name the directory above it",
        directory.display()
    );
    let names = DestinationNames(&args.destinations);
    Ok(match args.json {
        true => spool_json::document(&tenants, names)?,
        false => spool_tables::text(&tenants, names),
    })
}

/// The names of `--destination`, to replace the hashes that identify destinations on disk.
#[derive(Clone, Copy, Debug)]
struct DestinationNames<'a>(&'a [String]);

impl DestinationNames<'_> {
    /// Returns the name whose hash is `key`, or the hash in hexadecimal.
    fn of(self, key: u64) -> String {
        let mut names = self.0.iter();
        let name = names.find(|name| destination_key(name) == key);
        name.map_or_else(|| format!("{key:016x}"), String::clone)
    }
}

#[cfg(test)]
mod tests;
