//! Metrics queries: `grouping` sorts the selected spans into series and intervals, and `cells` has their values.
//! Start with [`plan`].

pub mod buckets;
pub(crate) mod cells;
pub(crate) mod comparison;
pub(crate) mod exemplars;
pub(crate) mod grouping;
pub mod plan;
pub(crate) mod series_part;
pub mod time_range;
pub(crate) mod well_known;
