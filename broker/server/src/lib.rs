// SPDX-License-Identifier: Apache-2.0
//! Handles the requests that a broker receives: decodes them, checks permissions and quotas, and calls the handler for
//! the API key.
//!
//! This crate is not a pure state machine: it runs tasks, calls other brokers and serves the HTTP port.
//! `odradek-assembly` builds the `Broker` and starts its tasks, and `odradek-net` passes each request to the
//! `Dispatcher`. Start reading in `dispatch.rs`, then read one handler in `api/`.
//!
//! # The path of a request
//!
//! These modules work on the whole `Broker`.
//!
//! - [`broker`] composes the parts below, and applies new metadata to them.
//! - [`dispatch`] takes a request from its frame to its handler, and encodes the response.
//! - `authorization` removes from a request what the client's ACLs deny.
//! - `changes` describes what a request changes, for the audit log.
//! - `api` contains the handlers, one file for each API key, and [`request`] defines their input and output.
//! - `findings` lists damaged replicas, unused directories and the problems of tiered storage for DescribeLogDirs.
//! - [`http`] serves probes, scrapes and questions about the cluster.
//!
//! # The parts
//!
//! A part owns its state and its tasks, and its constructor lists what it needs from the rest of the broker. It never
//! receives the `Broker`; `tools/tidy` checks that. A part depends only on parts that are above it in this list.
//!
//! - [`cluster`] reaches the controller and the other brokers, and tracks which of them can serve clients.
//! - [`audit`] writes the audit log.
//! - `topic_creation` creates internal topics, and the topics that clients use before they exist.
//! - [`groups`] holds the group coordinators.
//! - [`transactions`] holds the transaction coordinators, sends markers and verifications, and allocates producer ids.
//! - [`schema_validation`] reads the schema ids that topics accept from `_schemas`.
//! - `consumer_lag` measures the lag of consumer groups.
//! - [`queues`] runs share partitions and share coordinators, and writes dead letters.
//! - `mirrors` gives the tasks of mirrors their access to the logs and the group coordinators.
//! - `audit_topic` copies the audit log to its topic.
//! - [`clients`] lists the connected clients, receives the metrics that they push, and forwards these.
//! - [`collector`] writes the series for a scrape.
//!
//! # State and limits of requests
//!
//! - [`fetch_sessions`] remembers the partitions of incremental fetches.
//! - `refused_batches` keeps a producer's later batches from overtaking a rejected one.
//! - [`client_quotas`] throttles the clients that exceed their quotas.
//! - [`request_limits`] holds the limits that all clients share: [`fetch_limits`] for waiting fetches, `request_memory` for
//!   the size of one request and its response, `request_threads` for expensive requests, `producer_limit` for the
//!   producer state of each account, and `wait_limit` for the requests that wait for the same partition.
//!
//! # Used by handlers and parts
//!
//! - `error_table` maps the errors of the other crates to Kafka's error codes.
//! - `tiered_reader` reads and searches a partition whose older records may be only in tiered storage.
//! - `restore` connects the restore of a cluster to the group coordinators, and lets tasks wait for its end.
//! - `coordinator_kinds` describes each kind of coordinator in a table.
//! - `shared_responses` answers a request between brokers without waiting for its slowest item.
//! - [`loggers`] holds the log levels that administrators set at run time.
//! - [`metrics`] holds the counters that requests and tasks update.
//! - [`planted`] names the bugs that tests can switch on.
//!
//! This crate must not depend on how a broker is assembled (the configuration file, threads and signals, which belong
//! to `odradek-assembly`), nor on real files.
mod api;
pub mod audit;
mod audit_topic;
mod authorization;
pub mod broker;
mod changes;
pub mod client_quotas;
pub mod clients;
pub mod cluster;
pub mod collector;
mod consumer_lag;
mod coordinator_kinds;
pub mod dispatch;
mod error_table;
pub mod fetch_limits;
pub mod fetch_sessions;
mod findings;
pub mod groups;
pub mod http;
pub mod loggers;
pub mod metrics;
mod mirror_entries;
mod mirrors;
pub mod planted;
mod producer_limit;
pub mod queues;
mod refused_batches;
mod report_limits;
pub mod request;
pub mod request_limits;
mod request_memory;
mod request_threads;
mod restore;
pub mod schema_validation;
mod shared_responses;
mod tiered_reader;
mod topic_creation;
pub mod transactions;
mod wait_limit;

pub use odradek_status_api::RestoreView;
