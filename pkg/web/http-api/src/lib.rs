//! The JSON API and the web pages, with one module for each API. `pkg/web/api` has their types, and
//! `pkg/web/ui` their HTML.
//!
//! Start with [`access_rules`], which collects the routes of each listener. [`job_middleware`] runs the
//! requests as jobs. In a cluster, [`node_service`] gives other nodes this node's part of a response.
//!
//! The modules are layers: the types of routes are below the handlers, and the lists of all routes, in [`openapi`] and
//! [`access_rules`], are above them. `make layout` checks that against `cmd/xtask/src/layout/layers.rs`.

pub mod access_rules;
pub mod backup;
pub mod cross_site_protection;
pub mod delete_tenant;
pub mod discovery;
pub mod generator_commands;
pub mod issued_tokens;
pub mod job_middleware;
pub mod listener;
pub mod log_level;
pub mod missing_service;
pub mod node_service;
pub mod openapi;
pub mod operator_api;
pub mod overrides_api;
pub mod overrides_status;
pub mod ring_status;
pub mod services_api;
pub mod settings_view;
pub mod status_pages;
pub mod tempo_metric_names;
pub mod tenant_jobs;
pub mod tenant_rollup;
pub mod tenants;
pub mod ui_config;
pub mod web_pages;

mod api_routes;
mod attention;
mod html;
mod rejection;
mod request_origin;
mod route_access;
