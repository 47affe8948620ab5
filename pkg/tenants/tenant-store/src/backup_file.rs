//! The file of a backup: a line with the version, a line of JSON for each part, and a line with a checksum.

use api::backup::BackupPart;
use xxhash_rust::xxh3::Xxh3;

/// The text before the version.
const HEADER: &str = "spanmill backup ";

const FORMAT: &str = "1";

/// The reason why a file cannot be imported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupFileError {
    /// The first line is missing.
    #[error("this is not a backup; name a file that \"spanmillctl backup export\" has written")]
    NoBackup,
    /// The version is unknown.
    #[error(
        "the backup has format {0:.20}, and this version knows {FORMAT}; import it with the version that wrote it"
    )]
    Format(String),
    /// The checksum is wrong or missing.
    #[error("the backup is incomplete or was changed; use another copy, or export it again")]
    Damaged,
}

/// Returns the text of a file.
pub fn encode(parts: impl IntoIterator<Item = BackupPart>) -> String {
    let mut text = format!("{HEADER}{FORMAT}\n");
    text.extend(
        parts
            .into_iter()
            .map(|part| serde_json::json!(part).to_string() + "\n"),
    );
    let last = checksum(text.lines());
    text + &last + "\n"
}

/// Returns the parts of a file. A byte-order mark, the kind of line ends and empty lines do not matter.
///
/// # Errors
///
/// [`BackupFileError`].
pub fn decode(text: &str) -> Result<Vec<BackupPart>, BackupFileError> {
    let lines = text.trim_start_matches('\u{feff}').split(['\n', '\r']);
    let mut lines = lines.map(str::trim).filter(|line| !line.is_empty());
    match lines
        .clone()
        .next()
        .and_then(|line| line.strip_prefix(HEADER))
    {
        None => return Err(BackupFileError::NoBackup),
        Some(FORMAT) => {}
        Some(other) => return Err(BackupFileError::Format(other.to_owned())),
    }
    let last = lines.next_back().unwrap_or_default();
    if last != checksum(lines.clone()) {
        return Err(BackupFileError::Damaged);
    }
    lines
        .skip(1)
        .map(|line| serde_json::from_str(line).map_err(|_| BackupFileError::Damaged))
        .collect()
}

fn checksum<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let mut hash = Xxh3::new();
    lines.for_each(|line| hash.update(line.as_bytes()));
    format!("checksum {:016x}", hash.digest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forall_positions_damage_is_noticed_but_line_ends_are_not() {
        let parts = vec![BackupPart {
            name: "tenant/acme".to_owned(),
            content: r#"{"format":1,"nonce":0,"settings":{"permanent":{}},"last_version":0,"history":[]}"#.to_owned(),
            deleted_ms: 7,
            allowed_ms: 0,
        }];
        let text = encode(parts.clone());
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "backup");
        format.check(1, text.as_bytes()).unwrap();
        for end in ["\r\n\r\n", "\r"] {
            let saved = format!("\u{feff}{}", text.replace('\n', end));
            assert_eq!(decode(&saved).as_ref(), Ok(&parts));
        }
        for position in 0..text.len() - 1 {
            let mut flipped = text.clone().into_bytes();
            flipped[position] ^= 1;
            assert!(
                decode(str::from_utf8(&flipped).unwrap()).is_err(),
                "{position}"
            );
            assert!(decode(&text[..position]).is_err(), "{position}");
        }
    }
}
