// SPDX-License-Identifier: Apache-2.0
//! Handles the requests that a broker receives: decodes them, checks permissions and quotas, and calls the handler for
//! the API key.
//!
//! This crate is not a pure state machine: it runs tasks, calls other brokers and serves the HTTP port.
//! `odradek-assembly` builds the `Broker` and starts its tasks, and `odradek-net` passes each request to the
//! `Dispatcher`. Start reading in `dispatch.rs`, then read one handler in `api/`.
//!
//! - [`broker`] holds the state that requests work on.
//! - [`dispatch`] takes a request from its frame to its handler, and encodes the response. `api` contains the handlers,
//!   one file for each API key.
//! - [`http`] answers probes and questions about the cluster. `stop_check` determines whether a broker may stop, and
//!   `cluster_view` describes the state of the cluster.
//! - [`metrics`] holds the counters that requests update, `consumer_lag` measures the lag of groups, and [`collector`]
//!   writes the series for a scrape.
//!
//! This crate must not depend on how a broker is assembled (the configuration file, threads and signals, which belong
//! to `odradek-assembly`), nor on real files.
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
pub mod queues;
mod refused_batches;
pub mod request;
mod request_memory;
mod request_threads;
pub mod schema_ids;
pub mod schema_reader;
mod stop_check;
mod streams_creations;
mod topic_creation;
pub mod transactions;
