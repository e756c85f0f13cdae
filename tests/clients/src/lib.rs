// SPDX-License-Identifier: Apache-2.0
//! Runs real Kafka clients against real brokers. This crate has the brokers and the clients; the tests are in `tests/`.
//!
//! Each test starts its own brokers and uses them through unchanged clients: the Java tools of Apache Kafka 4.3.1,
//! kcat and librdkafka. The same tests run against Apache Kafka, which shows whether a test expects too much.
//!
//! * `ODRADEK_CHECK_AGAINST=kafka` tests Apache Kafka instead of Odradek;
//! * `ODRADEK_CHECK_RECORDS=10000` sets the records of a round trip (default 1,000);
//! * `ODRADEK_CHECK_SEED` repeats the random schedule of an earlier run;
//! * `ODRADEK_CHECK_LOG_LEVEL=info` sets the brokers' log level (default `warn`, in `e2e` `info`);
//! * `ODRADEK_CHECK_KEEP=1` keeps the brokers' data and logs, and prints where they are;
//! * `ODRADEK_CHECK_LOGS=1` prints the end of each broker's log;
//! * `ODRADEK_BIN` is the path of the `odradek` binary; by default cargo builds it in the profile of the test;
//! * `ODRADEK_BROKER_BIN` is the same for `odradek-broker`.
//!
//! Must not depend on the brokers' crates: only on their sockets, files and exit codes.

mod apache_kafka;
mod binary;
mod broker;
mod broker_processes;
mod cluster;
pub mod connect;
pub mod databases;
pub mod history;
pub mod http;
mod jars;
mod java;
pub mod kcat;
pub mod keyed;
pub mod kills;
mod metrics;
pub mod native;
pub mod ports;
mod process;
pub mod programs;
mod replica_verification;
mod requests;
mod test_folder;
pub mod tools;
pub mod transactional;
pub mod transcript;
mod workload;

pub use binary::program;
pub use broker::{Broker, Flavor, StartOptions, TLS_AND_SCRAM};
pub use broker_processes::{BrokerHost, BrokerProcesses, ClusterOptions};
pub use cluster::{BrokerStatus, DevCluster};
pub use jars::apache_kafka_classpath;
pub use java::{JavaTools, ToolRun};
pub use metrics::{ControllerMetrics, controller_metrics};
pub use process::{Process, ProcessUsage, openssl, wait_with_deadline};
pub use replica_verification::replica_verification;
pub use requests::{Election, elect_leaders, init_producers, start_fetch};
pub use workload::{Random, RecordPlan, Tally};

/// The compression codecs that all clients support, by their names in client settings.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The number of records of a round trip: `ODRADEK_CHECK_RECORDS`, or 1,000.
///
/// # Panics
/// The variable is not a number.
pub fn round_trip_records() -> u32 {
    std::env::var("ODRADEK_CHECK_RECORDS")
        .map_or(1_000, |text| text.parse().expect("ODRADEK_CHECK_RECORDS has to be a number"))
}
