//! The partial success of a request with several tenants: discarded spans by reason, in a message of bounded length.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use model::PushOutcome;
use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use server::client_message::{append_message, truncated};

/// The length in bytes from which the list for one reason takes no more tenants.
const MAX_NAMES_BYTES: usize = 120;

/// The longest message in bytes.
pub(super) const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// The reason for which no tenant gets a part. Its names are label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum NotAdmitted {
    NoTenant,
    InvalidTenant,
    ForbiddenTenant,
    SuspendedTenant,
    DeletedTenant,
    TooManyTenants,
    TooManyNewTenants,
}

/// The discarded spans of one attempt, by reason.
#[derive(Debug, Default)]
pub(super) struct PartialSuccess(BTreeMap<&'static str, Discards>);

#[derive(Debug, Default)]
struct Discards {
    spans: u64,
    /// The first tenants.
    names: String,
    /// The number of tenants that are not in `names`.
    others: u64,
    /// The explanation for the first tenant.
    detail: String,
}

impl NotAdmitted {
    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::NoTenant => {
                "a resource has none of distributor.tenant.attributes, and distributor.tenant.id is not set"
            }
            Self::InvalidTenant => {
                "a tenant id is one value of at most 150 letters, digits and !-_.*'()"
            }
            Self::ForbiddenTenant => "the credential is not valid for this tenant",
            Self::SuspendedTenant => "an operator has to resume the tenant",
            Self::DeletedTenant => "an operator has to allow the tenant again",
            Self::TooManyTenants => {
                "the tenant is new, and the request is above distributor.tenant.max_tenants_per_request"
            }
            Self::TooManyNewTenants => {
                "the tenant is new, and distributor.tenant.max_new_tenants_per_minute is reached"
            }
        }
    }
}

impl EncodeLabelValue for NotAdmitted {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&<&'static str>::from(self), encoder)
    }
}

impl PartialSuccess {
    /// Adds the discarded spans of a tenant. `detail` is called only for the first tenant with this reason.
    pub(super) fn add(
        &mut self,
        reason: &'static str,
        name: &str,
        spans: u64,
        detail: impl FnOnce() -> String,
    ) {
        let discards = self.0.entry(reason).or_insert_with(|| Discards {
            detail: truncated(detail()),
            ..Discards::default()
        });
        discards.spans += spans;
        if discards.names.len() >= MAX_NAMES_BYTES {
            discards.others += 1;
            return;
        }
        if !discards.names.is_empty() {
            discards.names.push_str(", ");
        }
        discards.names.push_str(name);
    }

    /// Adds the discards to the response for earlier attempts.
    pub(super) fn after(&self, mut outcome: PushOutcome) -> PushOutcome {
        for (reason, discards) in &self.0 {
            outcome.rejected_spans += discards.spans;
            let mut sentence = format!("{reason}: {} spans", discards.spans);
            // Writing to a string cannot fail.
            if !discards.names.is_empty() {
                let _ = write!(sentence, " of {}", discards.names);
            }
            if discards.others > 0 {
                let _ = write!(sentence, " and {} more", discards.others);
            }
            let _ = write!(sentence, " ({})", discards.detail);
            append_message(&mut outcome.message, &sentence);
        }
        let end = outcome.message.floor_char_boundary(MAX_MESSAGE_BYTES);
        outcome.message.truncate(end);
        outcome
    }
}
