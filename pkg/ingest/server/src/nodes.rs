//! Calls between the nodes of a cluster: their authentication, metadata and compression.

mod compression;
mod contexts;
mod node_authentication;
mod push_metadata;

pub use compression::{NODE_ENCODING, compress, decompress_chunk};
pub use contexts::{ContextInUse, ContextKey, Contexts};
pub use node_authentication::{
    NODE_TOKEN_HEADER, NodeAuthentication, NodeAuthenticationConfig, NodeAuthenticationError,
};
pub use push_metadata::{
    COLLECTION_LAG_HEADER, COPY_AGE_HEADER, MAX_COPY_AGE, MetadataError, NODE_PUSH, NODE_PUSH_ALL,
    NODE_PUSH_SERVICE, NODE_TAKE_ALL_EDGES, NODE_TAKE_EDGES, NOT_APPLIED_HEADER, NotApplied,
    PushMetadata,
};
