//! HTTP, gRPC and UDP servers, with everything that all listeners share: TLS, authentication,
//! tenants, limits on connections, sizes and memory, compression, and error responses.
//!
//! Start at [`Listener`], which accepts connections and passes requests to [`ListenerRoutes`].
//! [`Authentication`] and [`Tenancy`] say whose request it is; for spans, [`Admission`] applies both. Its [`RequestMemory`] then takes
//! memory from the [`MemoryBudget`] while [`read_held_body`] or [`grpc::MessageBody`] reads the
//! body, and waits in the [`CpuFairQueue`] if the CPUs are busy. [`nodes`] has the parts of the
//! protocol that distributors and generators share.

pub mod admission;
pub mod authentication;
pub mod body_reader;
pub mod client_message;
pub mod cors;
pub mod cpu_fair_queue;
pub mod error_response;
pub mod grpc;
pub mod gzip;
pub mod listen_endpoint;
pub mod listener;
pub mod memory_budget;
mod message_buffer;
pub mod nodes;
pub mod recent_requests;
pub mod request_job;
pub mod request_metrics;
pub mod tenancy;
pub mod tls;
pub mod udp_listener;

mod connection;
mod connection_io;
mod connection_task;
mod connections_per_client;
mod declared_router;
mod decompression;
mod direct_route;
mod peer_address;
mod requests_in_flight;
mod route_table;
mod unread_body;
mod unstarted_requests;

pub use admission::{Admission, AdmissionDependencies, Admitted, SharedClient, TenantStates};
pub use authentication::{Authentication, AuthenticationConfig};
pub use body_reader::{BodyError, read_body, read_held_body};
pub use connection_task::{asks_to_leave_connection_task, leave_connection_task};
pub use cors::CorsConfig;
pub use cpu_fair_queue::CpuFairQueue;
pub use declared_router::DeclaredRouter;
pub use direct_route::{DirectRoute, ListenerRoutes};
pub use listen_endpoint::Endpoint;
pub use listener::{BindError, Listener, ServeOptions};
pub use memory_budget::{MemoryBudget, MemoryReservation, Overloaded, RequestMemory};
pub use nodes::{NodeAuthentication, NodeAuthenticationConfig};
pub use peer_address::PeerAddress;
pub use request_metrics::RequestMetrics;
pub use route_table::{Access, Route, RouteTable};
pub use tenancy::{Tenancy, TenantError};
pub use tls::{Tls, TlsConfig, TlsError};
pub use udp_listener::{Datagram, UdpListener};
