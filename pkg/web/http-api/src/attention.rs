//! The rules that find the conditions on which an operator should act, for `/api/v1/attention` and a tenant's status.
//!
//! A new kind of item needs a variant of [`AttentionKind`](api::attention::AttentionKind), a heading in `ui::attention`,
//! and a rule in `tenant_rules`, in `process_rules` or in
//! [`Tenants::local_attention`](crate::tenants::Tenants::local_attention).

pub(crate) mod harmful_rules;
pub(crate) mod limits;
pub(crate) mod node_rules;
pub(crate) mod process_rules;
pub(crate) mod setting_rules;
mod summary;
pub(crate) mod tenant_rules;

pub(crate) use self::summary::{Summary, merge_items};

#[cfg(test)]
mod tests;
