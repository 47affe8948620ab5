//! `spanmillctl backup`: exports the store to a file, and imports it into any backend.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::backup::{BackupIndex, BackupPart, ImportResponse};
use lifecycle::durable_files::Replacement;
use model::TenantId;
use reqwest::Method;
use serde::de::DeserializeOwned;
use tenant_store::{Losses, backup_file};

use crate::api_client::{ApiClient, Request, for_each, is_damaged_record, path};
use crate::overrides::{plans, some_of};
use crate::text_table::{printable, progress};

const PART: &str = "/api/v1/backup/part";

/// The start of the name of a tenant's part. Deleted tenants have one, too.
const TENANT: &str = "tenant/";

/// The start of the name of a plan's part. Deleted plans have one, too.
const PLAN: &str = "plan/";

/// The extension that an export adds to the name of its file if some records cannot be read.
const INCOMPLETE: &str = "incomplete";

/// Added to the usual timeout, because a listing or a deletion can take a minute.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(90);

/// The number of bytes by which a backup can be recognized.
const HEADER_BYTES: u64 = 64;

/// The number of times that an export reads all parts, if plans change meanwhile.
const EXPORT_ATTEMPTS: usize = 3;

/// The number of parts between two lines of progress.
const BATCH: usize = 100;

/// Exports and imports accounts, hashes of tokens, plans, settings, history, deletions and usage
///
/// Needs the admin listener, and the setting overrides.operator_api.enabled.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Command {
    /// Writes a backup of a running installation
    Export {
        /// The file. An earlier backup is replaced when the new one is complete
        file: PathBuf,
        /// Also replace a backup that is damaged, or has tenants, changes or usage that this installation lacks
        #[arg(long)]
        force: bool,
    },
    /// Merges a backup into a running installation, whose later changes stay. It can be repeated
    Import {
        /// A file from `export`
        file: PathBuf,
        /// Check the file and show what would change, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Confirm the import, which also deletes the tenants that the backup has as deleted
        #[arg(long, required_unless_present = "dry_run")]
        yes: bool,
        /// Import tenants without their settings if this installation rejects them, instead of importing nothing
        #[arg(long)]
        skip_invalid_settings: bool,
    },
    /// Restores one tenant that was deleted by mistake: its settings, plan, history and usage, but no tokens
    RestoreTenant {
        /// A file from `export`, from before the deletion
        file: PathBuf,
        /// The id of the tenant
        #[arg(value_name = "TENANT", value_parser = TenantId::parse)]
        id: TenantId,
        /// Check the file and show what would change, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Confirm that no other customer has had the id, although it was allowed again after the backup
        #[arg(long)]
        same_customer: bool,
        /// Restore the tenant without its settings if this installation rejects them, instead of restoring nothing
        #[arg(long)]
        skip_invalid_settings: bool,
    },
}

/// The tenant that an import brings back.
#[derive(Clone, Copy, Debug)]
struct Restored<'a> {
    tenant: &'a TenantId,
    is_same_customer: bool,
}

/// The names of the parts whose stored record the server cannot read.
type Damaged = Vec<String>;

/// Runs the command, and returns the text to print and the exit code.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<(String, ExitCode)> {
    match &args.command {
        Command::Export { file, force } => {
            Ok((export(file, *force, client).await?, ExitCode::SUCCESS))
        }
        Command::Import {
            file,
            dry_run,
            yes,
            skip_invalid_settings,
        } => import(file, None, *dry_run || !yes, *skip_invalid_settings, client).await,
        Command::RestoreTenant {
            file,
            id,
            dry_run,
            same_customer,
            skip_invalid_settings,
        } => {
            let restored = Restored {
                tenant: id,
                is_same_customer: *same_customer,
            };
            import(
                file,
                Some(restored),
                *dry_run,
                *skip_invalid_settings,
                client,
            )
            .await
        }
    }
}

async fn export(file: &Path, is_forced: bool, client: &ApiClient) -> anyhow::Result<String> {
    // It is read first, so that the new parts have all changes that another export has written to it.
    let earlier = read_earlier(file, is_forced)?;
    let (parts, damaged) = export_parts(client).await.context("no backup is written")?;
    if damaged.is_empty() {
        return write(file, &earlier, parts);
    }
    // Another name tells a later restore that parts are missing, and keeps the last complete backup.
    let other = file.with_added_extension(INCOMPLETE);
    let problem = format!(
        "{} is not written, because these records cannot be read: {}",
        file.display(),
        printable(&some_of(&damaged))
    );
    write_incomplete(&other, parts, &damaged, is_forced).context(problem.clone())?;
    bail!("{problem}. All other parts are in {}", other.display())
}

/// Writes the parts that could be read. The file keeps its earlier version of the others, which may be the only one.
fn write_incomplete(
    file: &Path,
    mut parts: Vec<BackupPart>,
    damaged: &[String],
    is_forced: bool,
) -> anyhow::Result<()> {
    let earlier = read_earlier(file, is_forced)?;
    parts.extend(
        earlier
            .iter()
            .filter(|it| damaged.contains(&it.name))
            .cloned(),
    );
    write(file, &earlier, parts).map(drop)
}

/// Returns the parts that an export to a file must not lose. Rejects a file that it must not replace.
fn read_earlier(file: &Path, is_forced: bool) -> anyhow::Result<Vec<BackupPart>> {
    // The final rename would replace a device or a link such as /dev/stdout.
    let is_other = file == Path::new("-") || file.symlink_metadata().is_ok_and(|it| !it.is_file());
    ensure!(
        !is_other,
        "{} is not a regular file; name one, such as spanmill.backup",
        file.display()
    );
    match is_backup(file)? && !is_forced {
        true => read(file).with_context(|| {
            format!(
                "cannot tell which tenants {} has, so it is kept; name another file, or add --force",
                file.display()
            )
        }),
        false => Ok(Vec::new()),
    }
}

/// Replaces a file that has the parts `earlier`, and returns the text to print.
fn write(file: &Path, earlier: &[BackupPart], parts: Vec<BackupPart>) -> anyhow::Result<String> {
    let count = |prefix| {
        parts
            .iter()
            .filter(|it| it.name.starts_with(prefix))
            .count()
    };
    let (tenants, plans) = (count(TENANT), count(PLAN));
    check_nothing_is_lost(file, earlier, &parts)?;
    Replacement::of(&std::path::absolute(file)?)
        .private()
        .write(backup_file::encode(parts).as_bytes())
        .with_context(|| format!("cannot write {}", file.display()))?;
    let plans = match plans {
        0 => String::new(),
        count => format!("{count} plans, "),
    };
    Ok(format!(
        "{}: {plans}{tenants} tenants, and all stored usage\n",
        file.display()
    ))
}

/// Reads all parts. They are no snapshot, so a tenant could have a plan that they lack if plans come or go meanwhile.
async fn export_parts(client: &ApiClient) -> anyhow::Result<(Vec<BackupPart>, Damaged)> {
    let created_plans = async || {
        let plans = plans::list(client).await?.unwrap_or_default().plans;
        let created = plans.into_iter().filter(|it| it.in_api);
        anyhow::Ok(BTreeSet::from_iter(created.map(|it| it.plan)))
    };
    for _ in 0..EXPORT_ATTEMPTS {
        let before = created_plans().await?;
        let request = Request::operator("/api/v1/backup").extra_timeout(EXTRA_TIMEOUT);
        let names = client.send(&request).await?.parse::<BackupIndex>()?.parts;
        let request = |name: &String| Ok(Request::operator(&path(PART, &[("name", name)])?));
        let parts = send_all(client, "Exported", &names, String::as_str, true, request).await?;
        if created_plans().await? == before {
            return Ok(parts);
        }
    }
    bail!("plans were created or deleted during each attempt; run the command again")
}

/// Returns whether a file is a backup; `false` if it is missing or empty. Rejects any other file.
fn is_backup(file: &Path) -> anyhow::Result<bool> {
    let mut start = Vec::new();
    match File::open(file).and_then(|it| it.take(HEADER_BYTES).read_to_end(&mut start)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        read => read.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let error = backup_file::decode(&String::from_utf8_lossy(&start)).err();
    ensure!(
        start.is_empty() || error != Some(backup_file::BackupFileError::NoBackup),
        "{} exists and is not a backup; name another file, or delete it",
        file.display()
    );
    Ok(!start.is_empty())
}

fn read(file: &Path) -> anyhow::Result<Vec<BackupPart>> {
    backup_file::decode(&settings::read_text(file)?).with_context(|| file.display().to_string())
}

/// Rejects replacing a backup that may be the only copy of some data, as after the loss of a store.
fn check_nothing_is_lost(
    file: &Path,
    earlier: &[BackupPart],
    later: &[BackupPart],
) -> anyhow::Result<()> {
    let lost = Losses::between(earlier, later);
    for (names, what) in [
        (
            lost.tenants,
            "tenants that this installation neither has nor has deleted",
        ),
        (
            lost.plans,
            "plans that this installation neither has nor has deleted",
        ),
        (
            lost.histories,
            "changes that this installation lacks, in the parts",
        ),
        (
            Vec::from_iter(lost.months),
            "usage that this installation lacks, of the months",
        ),
    ] {
        ensure!(
            names.is_empty(),
            "{} is kept, because it has {what}: {}. Import it first, name another file, or add --force",
            file.display(),
            printable(&some_of(&names))
        );
    }
    Ok(())
}

/// Imports all parts, or those that bring back the tenant `restored`.
async fn import(
    file: &Path,
    restored: Option<Restored<'_>>,
    is_dry_run: bool,
    skips_invalid: bool,
    client: &ApiClient,
) -> anyhow::Result<(String, ExitCode)> {
    let mut parts = read(file)?;
    // A plan can be deleted after the check. Nodes that know no plans would reject this parameter.
    let requires_valid = !skips_invalid && parts.iter().any(|it| it.name.starts_with(PLAN));
    if let Some(Restored { tenant, .. }) = restored {
        let name = format!("{TENANT}{tenant}");
        parts.retain(|part| part.name == name || part.name.starts_with("usage/"));
        ensure!(
            parts.iter().any(|part| part.name == name),
            "{} has no tenant {tenant}; check the id. If only files had the tenant, restore those, and run \
             \"spanmillctl tenant allow\"",
            file.display()
        );
    }
    parts.sort_by_key(|part| !part.name.starts_with(PLAN));
    let send_or_skip =
        async |verb: &str, parts: &[BackupPart], dry_run: bool, skips_damaged: bool| {
            let mut query = vec![("dry_run", if dry_run { "true" } else { "false" })];
            query.extend((requires_valid && !dry_run).then_some(("require_valid", "true")));
            if let Some(restored) = restored {
                query.push(("restore_tenant", restored.tenant.as_str()));
                query.extend(
                    restored
                        .is_same_customer
                        .then_some(("same_customer", "true")),
                );
            }
            let request = |part: &BackupPart| {
                Request::operator(&path(PART, &query)?).json(Method::POST, part)
            };
            send_all::<_, ImportResponse>(
                client,
                verb,
                parts,
                |part| &part.name,
                skips_damaged,
                request,
            )
            .await
        };
    let send = async |verb: &str, parts: &[BackupPart], dry_run: bool| {
        anyhow::Ok(send_or_skip(verb, parts, dry_run, false).await?.0)
    };
    let reject_invalid = |parts: &[BackupPart], results: &[ImportResponse], outcome: &str| {
        if skips_invalid {
            return Ok(());
        }
        for (part, result) in parts.iter().zip(results) {
            for reason in &result.invalid_settings {
                progress(&format!("{}: {reason}", part.name));
            }
        }
        ensure!(
            results.iter().all(|it| it.invalid_settings.is_empty()),
            "{outcome}, because this installation rejects the settings above; give it the plans and secrets \
             of the old one, or add --skip-invalid-settings"
        );
        Ok(())
    };
    let (mut results, mut damaged) = send_or_skip("Checked", &parts, true, restored.is_none())
        .await
        .context("nothing is imported")?;
    parts.retain(|part| !damaged.contains(&part.name));
    let (plans, others) = parts.split_at(parts.partition_point(|part| part.name.starts_with(PLAN)));
    let needs_plans = excuse_coming_plans(plans, &mut results);
    reject_invalid(&parts, &results, "nothing is imported")?;
    if !is_dry_run {
        let incomplete = "the import is incomplete; run it again";
        results = send("Imported", plans, false).await.context(incomplete)?;
        if needs_plans {
            let checked = send("Checked", others, true).await.context(incomplete)?;
            reject_invalid(others, &checked, "only the plans are imported")?;
        }
        // Unlike its check, the import of a day's usage also reads the month.
        let (imported, skipped) = send_or_skip("Imported", others, false, restored.is_none())
            .await
            .context(incomplete)?;
        results.extend(imported);
        parts.retain(|part| !skipped.contains(&part.name));
        damaged.extend(skipped);
    }
    let mut text = String::new();
    for (part, result) in parts.iter().zip(&results) {
        if is_dry_run && result.is_changed {
            let _ = writeln!(text, "{}: would change", part.name);
        }
        for reason in &result.invalid_settings {
            let _ = writeln!(
                text,
                "warning: {}: settings are left out: {}",
                part.name,
                printable(reason)
            );
        }
        for warning in &result.warnings {
            let _ = writeln!(text, "warning: {}: {}", part.name, printable(warning));
        }
    }
    if let Some(Restored { tenant, .. }) = restored {
        return Ok((
            text + &restore_summary(tenant, is_dry_run),
            ExitCode::SUCCESS,
        ));
    }
    let changed = results.iter().filter(|it| it.is_changed).count();
    let verb = if is_dry_run {
        "Nothing is stored. An import would change"
    } else {
        "The import has changed"
    };
    let _ = writeln!(text, "{verb} {changed} of {} parts.", parts.len());
    if damaged.is_empty() {
        return Ok((text, ExitCode::SUCCESS));
    }
    let _ = writeln!(
        text,
        "These parts cannot be imported completely, because records that they need in the store cannot be read: {}. \
         Repair the records, and run the command again.",
        printable(&some_of(&damaged))
    );
    Ok((text, ExitCode::FAILURE))
}

/// Removes from the results of a dry run the problems that the import of `plans` will end. Returns whether there were any.
fn excuse_coming_plans(plans: &[BackupPart], results: &mut [ImportResponse]) -> bool {
    let changed = plans
        .iter()
        .zip(&*results)
        .filter(|(_, it)| it.is_changed && it.invalid_settings.is_empty());
    let coming = BTreeSet::from_iter(changed.filter_map(|(part, _)| part.name.strip_prefix(PLAN)));
    let mut has_any = false;
    for result in results
        .iter_mut()
        .filter(|it| !it.missing_plans.is_empty() && !it.invalid_settings.is_empty())
    {
        if result
            .missing_plans
            .iter()
            .all(|it| coming.contains(it.as_str()))
        {
            result.invalid_settings.remove(0);
            has_any = true;
        }
    }
    has_any
}

fn restore_summary(tenant: &TenantId, is_dry_run: bool) -> String {
    if is_dry_run {
        return format!("Nothing is stored. {tenant} can be restored, without its tokens.\n");
    }
    format!(
        "{tenant} is restored. Its old tokens stay invalid: issue new ones with \"spanmillctl tenant issue-token {tenant}\".\n\
         If it had entries in the runtime file or the credentials file, add them again.\n"
    )
}

/// Sends a request for each part, and returns the responses in the same order. With `skips_damaged`, a part
/// with a damaged record has no response, and does not stop the others.
async fn send_all<P, T: DeserializeOwned>(
    client: &ApiClient,
    verb: &str,
    parts: &[P],
    name: fn(&P) -> &str,
    skips_damaged: bool,
    request: impl Fn(&P) -> anyhow::Result<Request>,
) -> anyhow::Result<(Vec<T>, Damaged)> {
    let (mut responses, mut damaged) = (Vec::new(), Damaged::new());
    for batch in parts.chunks(BATCH) {
        let send = async |part: &&P| {
            client
                .send(&request(part)?.extra_timeout(EXTRA_TIMEOUT))
                .await?
                .parse::<T>()
        };
        for (part, result) in for_each(batch, send).await {
            let name = name(part);
            match result {
                Err(error) if skips_damaged && is_damaged_record(&error) => {
                    progress(&format!("{name}: {error:#}"));
                    damaged.push(name.to_owned());
                }
                result => responses.push(result.with_context(|| name.to_owned())?),
            }
        }
        progress(&format!(
            "{verb} {} of {} parts",
            responses.len(),
            parts.len()
        ));
    }
    Ok((responses, damaged))
}
