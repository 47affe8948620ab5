//! The inspection of one service, for the page about missing services: finds its spans in a push, compares its
//! series with the tenant's, and reports the result. The generator passes the spans through its processors.

pub(crate) mod overflow_share;
pub(crate) mod report;
pub(crate) mod split_by_service;
