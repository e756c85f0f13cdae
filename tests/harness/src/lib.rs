// SPDX-License-Identifier: Apache-2.0
//! What the tests of all crates share: processes, ports, waits, HTTP, certificates, tokens, brokers of Odradek and of
//! Apache Kafka, Kafka's tools, and object stores.
//!
//! * `ODRADEK_CHECK_AGAINST=kafka` tests Apache Kafka instead of Odradek;
//! * `ODRADEK_CHECK_LOG_LEVEL=info` sets the brokers' log level (default `warn`, in `e2e` `info`);
//! * `ODRADEK_CHECK_KEEP=1` keeps the brokers' data and logs, and prints where they are;
//! * `ODRADEK_CHECK_LOGS=1` prints the end of each broker's log;
//! * `ODRADEK_BIN` is the path of the `odradek` binary; by default cargo builds it in the profile of the test;
//! * `ODRADEK_BROKER_BIN` is the same for `odradek-broker`.
//!
//! Must not depend on librdkafka, on Kubernetes, or on a crate of the product: only on its sockets, files and exit codes.

#![allow(clippy::missing_errors_doc, reason = "only tests call these functions, and any error fails the test")]

mod apache_kafka;
mod binary;
mod broker;
mod broker_builder;
mod broker_processes;
mod capture;
pub mod certificates;
pub mod codec;
mod dev;
pub mod documented;
pub mod http;
mod http_connection;
pub mod jars;
mod java;
pub mod kcat;
mod metadata;
mod metrics;
mod operator;
pub mod ports;
mod process;
pub mod programs;
mod random;
mod registry;
mod requests;
mod rest_proxy;
mod service;
mod store_proxy;
mod store_server;
mod support_bundle;
mod test_folder;
pub mod tokens;
pub mod tools;
mod wait;

pub use apache_kafka::KafkaJvm;
pub use binary::{checkout, program, tool};
pub use broker::{Broker, Flavor, StartOptions, TLS_AND_SCRAM};
pub use broker_builder::BrokerBuilder;
pub use broker_processes::{BrokerHost, BrokerProcesses, ClusterOptions};
pub use capture::{CaptureApi, CaptureProcess};
pub use dev::{BrokerStatus, DevBuilder, DevCluster, tiers_new_topics};
pub use http_connection::{Event, HttpConnection};
pub use jars::apache_kafka_classpath;
pub use java::{JavaTools, ToolRun};
pub use metadata::wait_until_in_sync;
pub use metrics::{ControllerMetrics, controller_metrics};
pub use operator::OperatorProcess;
pub use process::{Process, ProcessUsage, launched_by, log_tail, openssl, wait_with_deadline};
pub use random::Random;
pub use registry::{RegistryApi, RegistryProcess};
pub use requests::{Election, alter_configs, elect_leaders, init_producers, start_fetch};
pub use rest_proxy::{ProxyApi, ProxyProcess};
pub use service::{ServiceApi, ServiceProcess};
pub use store_proxy::{StoreProxy, StoreProxyFaults, StoreRequests};
pub use store_server::{StoreProgram, StoreServer, mount_secret};
pub use support_bundle::SupportBundle;
pub use test_folder::TestFolder;
pub use wait::{TIMEOUT, eventually, eventually_async, wait_until, wait_until_async};
