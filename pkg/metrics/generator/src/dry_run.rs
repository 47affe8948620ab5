//! Dry runs: spans pass through real processors into a separate registry, whose series are never sent.
//!
//! | Module | Question |
//! |---|---|
//! | [`explain`] | Which series does this span change, or why is it discarded? |
//! | [`inspection`] | How do the processors treat the spans of this service now? |
//! | [`processor_estimate`] | How many series would another processor or setting add? |

pub mod explain;
pub(crate) mod inspection;
pub(crate) mod inspection_report;
pub(crate) mod processor_estimate;
pub(crate) mod single_span_requests;
