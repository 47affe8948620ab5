//! The `storage.recent_spans` block of the configuration.

use std::path::PathBuf;

use document_store::config::{AzureConfig, Backend, GcsConfig, S3Config};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Problem;

/// Object storage for the spans of tenants with `flush_to_storage`. It is the same on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BlockStorageConfig {
    /// Type of the store. Default: local.
    pub backend: Backend,
    /// Settings of a directory.
    pub local: BlockDirectoryConfig,
    /// Settings of a Google Cloud Storage bucket.
    pub gcs: GcsConfig,
    /// Settings of an S3 bucket, or of another store with the same API.
    pub s3: S3Config,
    /// Settings of an Azure Blob Storage container.
    pub azure: AzureConfig,
}

/// A directory as object storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BlockDirectoryConfig {
    /// Path of a directory that all nodes share. Default: empty, which means no object storage.
    pub path: PathBuf,
}

impl BlockStorageConfig {
    /// Returns whether there is an object storage.
    pub fn is_set(&self) -> bool {
        self.backend != Backend::Local || !self.local.path.as_os_str().is_empty()
    }

    /// Validates the settings beyond what their types check. Problems have paths from the top of the file.
    pub fn validate(&self) -> Vec<Problem> {
        self.backend
            .validate("storage.recent_spans", &self.gcs, &self.s3, &self.azure)
    }
}
