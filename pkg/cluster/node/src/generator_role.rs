//! The components of the generator role.

use generator::Generator;
use remote_write::RemoteWrite;

/// The generator in this process and its remote write.
#[derive(Clone, Debug)]
pub struct GeneratorRole {
    /// Turns spans into series.
    pub generator: Generator,
    /// Sends the samples.
    pub remote_write: RemoteWrite,
}
