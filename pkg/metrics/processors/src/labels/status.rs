//! Finds the label that tells failures from other counts after relabelling, so that overflow series can keep it.

use model::LabelSetBuf;
use registry::Schema;

use super::relabelling::Relabelling;
use super::{LabelLimits, LabelWriter};

/// A status label, before relabelling.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StatusLabel<'a> {
    /// `None` if it is switched off.
    pub(crate) name: Option<&'a str>,
    pub(crate) failure: &'a str,
    pub(crate) success: &'a str,
    /// A second value for successes, or the first again.
    pub(crate) other_success: &'a str,
}

impl StatusLabel<'_> {
    /// Lets the overflow series of a schema keep what the rules make of the label, unless they drop it.
    pub(crate) fn keep_in(
        self,
        schema: Schema,
        limits: LabelLimits,
        relabelling: Option<&Relabelling>,
    ) -> Schema {
        let Some(name) = self.name else {
            return schema;
        };
        let mut buffers = [self.failure, self.success, self.other_success].map(|value| {
            let mut labels = LabelSetBuf::new();
            LabelWriter::new(&mut labels, limits).text(name, value);
            if let Some(relabelling) = relabelling {
                relabelling.apply(None, &mut labels);
            }
            labels
        });
        let sets = buffers.each_mut().map(LabelSetBuf::finish);
        // Rules may have renamed the label, or derived further ones from it.
        let derived = sets
            .iter()
            .flat_map(|labels| labels.iter().map(|label| label.0));
        for name in [limits.name(name)].into_iter().chain(derived) {
            let [failure, success, other] = sets.map(|labels| labels.get(name).unwrap_or(""));
            if failure != success {
                let mut others = vec![success];
                others.extend((other != success && other != failure).then_some(other));
                return schema.keeping_status(name, failure, &others);
            }
        }
        schema
    }
}
