// SPDX-License-Identifier: Apache-2.0
//! `odradek capture` with Spark, Apache Iceberg's REST catalog, MinIO and Debezium, and its goals for speed and memory. See
//! "Captures with real programs" in `docs/design/testing.md`.

#![expect(clippy::print_stdout, reason = "the steps and figures of a run are its report")]

mod debezium;
mod faults;
mod figures;
mod lake;
pub(crate) mod readers;
#[allow(dead_code, reason = "the tests of the columns use the rest")]
#[path = "../../../../services/capture/columns/tests/columns/samples.rs"]
mod samples;
mod spark;
mod workload;

use std::time::Duration;

/// Only a hang exceeds this, even on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(3);
/// The internal topics need few partitions.
const SETTINGS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

/// The option `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Append,
    Latest,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Latest => "latest",
        }
    }
}
