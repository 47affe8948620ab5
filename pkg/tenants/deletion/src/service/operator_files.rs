//! Removes a deleted tenant from files that operators maintain: the runtime file of overrides and
//! the credentials file. Both are reloaded while the process runs.
//!
//! The rest of a file stays as it is, including comments. If a file cannot be changed, for example
//! because it is read-only, the result lists what is left to do by hand.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use api::tenants::NotRemoved;
use lifecycle::durable_files::Replacement;
use model::TenantId;
use server::{Authentication, AuthenticationConfig};
use settings::PathStep::{self, Item, Key};
use settings::{Content, Node, Problems, read_file, read_str, remove_entry};
use telemetry::error_chain;

/// In both files, `*` means all tenants. A client may use it as its tenant id, though.
const ALL_TENANTS: &str = "*";

/// The files that may name a tenant.
#[derive(Clone, Debug, Default)]
pub struct OperatorFiles {
    /// The runtime file of overrides; empty if there is none.
    pub overrides: PathBuf,
    /// The credentials file, and the credentials in the main configuration.
    pub authentication: AuthenticationConfig,
}

/// The removed entries, and those that an operator has to remove.
#[derive(Debug, Default)]
pub(super) struct CleanupResult {
    pub(super) removed: Vec<String>,
    pub(super) left: Vec<NotRemoved>,
}

/// An entry of the tenant: a description and its path in the file.
struct TenantEntry<'a> {
    what: String,
    path: Vec<PathStep<'a>>,
}

/// The reason why a file was not changed.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("cannot write {}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the file would be invalid without it: {0}")]
    Unusable(#[from] Problems),
}

impl OperatorFiles {
    /// Removes a tenant from the files. Blocks.
    pub(super) fn remove_tenant(&self, tenant: &TenantId) -> CleanupResult {
        let tenant = tenant.as_str();
        let mut result = CleanupResult::default();
        if tenant == ALL_TENANTS {
            // That entry belongs to all tenants.
            return result;
        }
        result.clean_file(
            &self.overrides,
            |root| find_overrides(root, tenant),
            |_| Ok(()),
        );
        result.clean_file(
            &self.authentication.file,
            |root| find_credentials(root, tenant),
            |file| {
                Authentication::check(&AuthenticationConfig {
                    credentials: self.authentication.credentials.clone(),
                    file: file.to_owned(),
                })
            },
        );
        let fixed = self.authentication.credentials.iter();
        let naming = fixed.filter(|one| one.tenants.iter().any(|named| named == tenant));
        result.left.extend(naming.map(|credential| {
            NotRemoved {
                what: format!("its credential {}", credential.name),
                why: match credential.tenants.as_slice() {
                    [_] => "it is in the main configuration; remove it there",
                    _ => {
                        "it is in the main configuration and names other tenants too; remove this \
                          one there"
                    }
                }
                .to_owned(),
            }
        }));
        result
    }
}

impl CleanupResult {
    /// Removes the entries that `find` returns from a file. Leaves the file unchanged if `check`
    /// rejects the result.
    fn clean_file<'a>(
        &mut self,
        path: &Path,
        find: impl Fn(&Node) -> Vec<TenantEntry<'a>>,
        check: impl Fn(&Path) -> Result<(), Problems>,
    ) {
        // Follows symbolic links, so that the link itself is not replaced. A file that does not
        // exist or cannot be read has no effect on the tenant.
        let Ok(file) = fs::canonicalize(path) else {
            return;
        };
        let directory = file.parent().unwrap_or(&file);
        // Locks the directory, because other deletions, even by other nodes, may change the file
        // too.
        let lock = File::open(directory).and_then(|lock| lock.lock().map(|()| lock));
        let Ok(mut root) = read_file(path) else {
            return;
        };
        let mut removed = Vec::new();
        // Starts at the end, so that the positions of earlier entries stay valid.
        for TenantEntry { what, path } in find(&root).into_iter().rev() {
            let rest = remove_entry(&root, &path);
            match rest.and_then(|rest| read_str(root.place().source().name(), rest).ok()) {
                Some(rest) => {
                    removed.push(what);
                    root = rest;
                }
                None => self.left.push(NotRemoved {
                    what,
                    why: "it cannot be removed automatically; remove it by hand".to_owned(),
                }),
            }
        }
        if removed.is_empty() {
            return;
        }
        removed.reverse();
        match replace(&file, root.place().source().text(), check) {
            Ok(()) => self.removed.extend(removed),
            Err(error) => {
                let advice = match error {
                    FileError::Write { .. } => "; remove it there",
                    FileError::Unusable(_) => "",
                };
                let why = format!("{}{advice}", error_chain(&error));
                let left = removed.into_iter();
                self.left.extend(left.map(|what| NotRemoved {
                    what,
                    why: why.clone(),
                }));
            }
        }
        drop(lock);
    }
}

/// Returns the entry of a tenant in the runtime file.
fn find_overrides<'a>(root: &Node, tenant: &'a str) -> Vec<TenantEntry<'a>> {
    let entry = root.get("overrides").and_then(|all| all.entry(tenant));
    let entries = entry.map(|entry| TenantEntry {
        what: format!("its overrides at {}", entry.key_place()),
        path: vec![Key("overrides"), Key(tenant)],
    });
    entries.into_iter().collect()
}

/// Returns the credentials that name a tenant. If one names other tenants too, returns only this
/// tenant's item.
fn find_credentials<'a>(root: &Node, tenant: &str) -> Vec<TenantEntry<'a>> {
    let mut entries = Vec::new();
    for (index, credential) in items(root.get("credentials")).iter().enumerate() {
        let mut path = vec![Key("credentials"), Item(index)];
        let tenants = credential.get("tenants");
        // A single tenant may be written without a list.
        let named = match items(tenants) {
            [] => tenants.into_iter().collect(),
            some => some.iter().collect::<Vec<_>>(),
        };
        let Some(at) = named.iter().position(|one| is_text(one, tenant)) else {
            continue;
        };
        let name = credential.get("name").map(Node::to_json);
        let name = name.as_ref().and_then(|name| name.as_str());
        let name = name.unwrap_or_default();
        let place = credential.place();
        let what = match named.len() {
            1 => format!("its credential {name} at {place}"),
            _ => {
                path.extend([Key("tenants"), Item(at)]);
                format!("its place in the credential {name} at {place}")
            }
        };
        entries.push(TenantEntry { what, path });
    }
    entries
}

fn items(node: Option<&Node>) -> &[Node] {
    match node.map(Node::content) {
        Some(Content::Sequence(items)) => items,
        _ => &[],
    }
}

fn is_text(node: &Node, wanted: &str) -> bool {
    matches!(node.to_json(), serde_json::Value::String(text) if text == wanted)
}

/// Replaces the content of a file atomically. Keeps its owner and permissions.
fn replace(
    path: &Path,
    text: &str,
    check: impl Fn(&Path) -> Result<(), Problems>,
) -> Result<(), FileError> {
    let failed = |source| FileError::Write {
        path: path.to_owned(),
        source,
    };
    let write = |file: &mut File| {
        let before = fs::metadata(path)?;
        file.write_all(text.as_bytes())?;
        let own = file.metadata()?;
        let (owner, group) = (before.uid(), before.gid());
        if (own.uid(), own.gid()) != (owner, group) {
            fchown(&*file, Some(owner), Some(group))?;
        }
        file.set_permissions(before.permissions())
    };
    // The directory is the operator's, who may have a file with the usual name.
    let unfinished = path.with_file_name(format!(".tmp{:016x}", rand::random::<u64>()));
    let replacement = Replacement::of(path).via(&unfinished).private();
    replacement.prepare(write).map_err(failed)?;
    check(&unfinished)?;
    match replacement.finish() {
        // Not every directory of an operator can be synced.
        Err(_) if fs::read(path).is_ok_and(|now| now == text.as_bytes()) => Ok(()),
        result => result.map_err(failed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDENTIALS: &str = "credentials:
  # theirs
  - name: acme
    bearer_hash: sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
    tenants: acme
    roles: [write]
  - name: both  # shared
    bearer_hash: sha256:1f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
    tenants: [acme, globex]
    roles: [write]
";

    fn remove_tenant(overrides: &str, credentials: &str) -> (CleanupResult, [String; 2]) {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["overrides.yaml", "credentials.yaml"].map(|name| directory.path().join(name));
        for (path, text) in paths.iter().zip([overrides, credentials]) {
            fs::write(path, text).unwrap();
        }
        let [overrides, file] = paths.clone();
        let files = OperatorFiles {
            overrides,
            authentication: AuthenticationConfig {
                file,
                ..AuthenticationConfig::default()
            },
        };
        let result = files.remove_tenant(&TenantId::parse("acme").unwrap());
        (result, paths.map(|path| fs::read_to_string(path).unwrap()))
    }

    #[test]
    fn removes_only_entries_of_the_tenant() {
        let overrides = "overrides:\n  acme: {}\n  # ours\n  globex: {}\n";
        let (result, [overrides, credentials]) = remove_tenant(overrides, CREDENTIALS);
        assert_eq!(overrides, "overrides:\n  # ours\n  globex: {}\n");
        let rest = CREDENTIALS.replace("[acme, ", "[");
        let (begin, end) = (rest.find("  - name: acme"), rest.find("  - name: both"));
        let mut rest = rest.clone();
        rest.replace_range(begin.unwrap()..end.unwrap(), "");
        assert_eq!(credentials, rest);
        assert_eq!(result.left, []);
        let [entry, own, place] = result.removed.as_slice() else {
            panic!("{result:?}");
        };
        assert!(entry.starts_with("its overrides at /") && entry.ends_with("overrides.yaml:2:3"));
        assert!(own.starts_with("its credential acme at "), "{own}");
        assert!(
            place.starts_with("its place in the credential both at "),
            "{place}"
        );
    }

    #[test]
    fn keeps_and_reports_the_last_credential() {
        let end = CREDENTIALS.find("  - name: both").unwrap();
        let only = &CREDENTIALS[..end];
        let (result, [_, credentials]) = remove_tenant("", only);
        assert_eq!((credentials.as_str(), result.removed.len()), (only, 0));
        let why = &result.left.first().unwrap().why;
        assert!(why.contains("may not be empty"), "{why}");
    }
}
