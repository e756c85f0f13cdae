// SPDX-License-Identifier: Apache-2.0
//! The requests to a broker: decodes them, checks permissions and quotas, and calls one handler for each API key.
//!
//! - [`broker`]: the state that requests work on.
//! - [`dispatch`]: from a frame to the handler and back. `api`: the handlers, one file for each API key.
//! - [`http`], `stop_check`, `cluster_view`: probes, whether a broker may stop, and the state of the cluster.
//! - [`metrics`], `consumer_lag`, [`collector`]: what requests count, the lag of groups, and the series of a scrape.
//!
//! Must not depend on the composition (configuration file, threads, signals: `odradek-runtime`) nor on real files.
mod api;
mod authorization;
pub mod broker;
pub mod client_quotas;
mod cluster_view;
pub mod collector;
mod consumer_lag;
pub mod dispatch;
mod error_table;
pub mod fetch_limits;
pub mod fetch_sessions;
mod findings;
pub mod http;
pub mod metrics;
pub mod producer_ids;
mod refused_batches;
pub mod request;
mod request_memory;
mod request_threads;
pub mod schema_ids;
pub mod schema_reader;
mod share;
pub mod share_calls;
pub mod share_state;
mod stop_check;
mod streams_creations;
mod topic_creation;
pub mod transactions;
