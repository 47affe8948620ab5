//! A [workspace hack](https://docs.rs/cargo-hakari/latest/cargo_hakari/about/): a crate without code, whose manifest
//! enables every feature that the workspace uses in its dependencies.
//!
//! Cargo chooses features for the selected packages, so each `cargo test -p CRATE` would build most dependencies again.
//! Crates name this one as a dev-dependency, so released programs do not get these features.
