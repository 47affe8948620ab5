//! What a tenant's series cost at a destination. See docs/operators/low-cost.md.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A rate of billed samples, and its price.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Bill {
    /// Billed samples a minute: 1 for a sample of a classic series, and a quarter for a native bucket with counts.
    pub per_minute: u64,
    /// Their price for 30 days; absent unless the operator has set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_month: Option<Money>,
}

/// An amount of money.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Money {
    /// The amount.
    pub amount: f64,
    /// The currency, as the operator has named it.
    pub currency: String,
}

/// A change of settings that would lower a bill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Saving {
    /// The change, as a sentence without a full stop.
    pub change: String,
    /// An estimate of what this change alone saves.
    pub saves: Bill,
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} {}", self.amount, self.currency)
    }
}
