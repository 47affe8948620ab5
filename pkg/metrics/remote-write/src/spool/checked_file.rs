//! Small files with a version and a checksum, which are replaced atomically. They store the
//! positions of a hand-over and the state of delta temporality, so that a restart continues these.

use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use lifecycle::durable_files::{Replacement, if_found};

const VERSION: u32 = 1;

/// Reads the payload of a file; `None` if there is no file. Each kind of file starts with its own
/// `magic`.
///
/// # Errors
///
/// An I/O error, or a file that is damaged or has another version.
pub(crate) fn read(path: &Path, magic: &[u8; 8]) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = if_found(std::fs::read(path))? else {
        return Ok(None);
    };
    let payload = verified_payload(&bytes, magic);
    payload.map(Some).ok_or_else(|| {
        let path = path.display();
        let version = bytes.strip_prefix(magic).and_then(<[u8]>::first_chunk);
        let version = version.map(|version| u32::from_le_bytes(*version));
        let problem = match version.filter(|version| *version != VERSION) {
            Some(version) => format!("{path} has the unsupported version {version}"),
            None => format!("{path} is damaged"),
        };
        io::Error::new(ErrorKind::InvalidData, problem)
    })
}

fn verified_payload(bytes: &[u8], magic: &[u8; 8]) -> Option<Vec<u8>> {
    let rest = bytes.strip_prefix(magic)?;
    let (version, rest) = rest.split_first_chunk::<4>()?;
    let (checksum, payload) = rest.split_first_chunk::<4>()?;
    let is_whole = u32::from_le_bytes(*version) == VERSION
        && u32::from_le_bytes(*checksum) == crc32fast::hash(payload);
    is_whole.then(|| payload.to_vec())
}

/// Replaces a file. With `syncs`, the new one survives a power failure.
///
/// # Errors
///
/// An error of the system. Then the previous file is still there.
pub(crate) fn write(path: &Path, magic: &[u8; 8], payload: &[u8], syncs: bool) -> io::Result<()> {
    let unfinished = path.with_extension("unfinished");
    let replacement = Replacement::of(path).via(unfinished).syncs(syncs);
    replacement.prepare(|file| {
        file.write_all(magic)?;
        file.write_all(&VERSION.to_le_bytes())?;
        file.write_all(&crc32fast::hash(payload).to_le_bytes())?;
        file.write_all(payload)
    })?;
    replacement.finish()
}
