//! A checkpoint in a tenant's directory: the time until which query metrics have counted its spans.
//! With it, a restarted process continues where the last one stopped.

use std::{fs, io};

use lifecycle::durable_files::Replacement;

use crate::TenantSpans;

/// The file with the mark: nanoseconds since 1970, as decimal digits.
const FILE: &str = "evaluated-until";

impl TenantSpans {
    /// Returns the mark; `None` if there is none yet, or it cannot be read.
    pub fn evaluated_until_ns(&self) -> Option<u64> {
        let text = fs::read_to_string(self.directory().join(FILE)).ok()?;
        text.trim().parse().ok()
    }

    /// Removes the mark. Counting begins anew afterwards.
    pub fn remove_evaluation_mark(&self) {
        // There is one only if the tenant has query metrics.
        let _ = fs::remove_file(self.directory().join(FILE));
    }

    /// Replaces the mark.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn set_evaluated_until_ns(&self, until_ns: u64) -> io::Result<()> {
        let unfinished = self.directory().join("evaluated-until.tmp-file");
        Replacement::of(&self.directory().join(FILE))
            .via(unfinished)
            .syncs(false)
            .write(until_ns.to_string().as_bytes())
    }
}
