// SPDX-License-Identifier: Apache-2.0
//! Writes the same records to two topics of one broker, of which one validates schema ids.

use crate::load;
use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, RegistryProcess};

const TOPICS: [&str; 2] = ["plain", "validated"];
const PARTITIONS: i32 = 4;
/// The topics take turns, so that a machine that becomes slower affects both. Each is the first in half of the rounds.
const ROUNDS: u64 = 10;

/// Processor time of the broker in seconds, for 10^9 bytes of values.
#[derive(Debug)]
pub(super) struct Cost {
    pub(super) plain: f64,
    pub(super) validated: f64,
}

/// Each topic gets `megabytes`.
pub(super) fn measure(megabytes: u64) -> Result<Cost> {
    let cluster = DevCluster::start(1, &[])?;
    let bootstrap = cluster.bootstrap();
    // The registry ends here, so its requests cost the broker nothing.
    let id = RegistryProcess::start(&["-b", &bootstrap])?.api.register("validated-value", "AVRO", "\"bytes\"")?;
    native::create_topic(&bootstrap, TOPICS[0], PARTITIONS, &[])?;
    native::create_topic(&bootstrap, TOPICS[1], PARTITIONS, &[("confluent.value.schema.validation", "true")])?;
    let produce = |topic, id: i64, records| {
        let prefix = [&[0][..], &i32::try_from(id)?.to_be_bytes()].concat();
        load::produce_with_prefix(&bootstrap, topic, PARTITIONS, records, &prefix)
    };
    let records = megabytes * 1_000_000 / ROUNDS / load::VALUE_BYTES as u64;
    // The warm-up.
    for topic in TOPICS {
        produce(topic, id, records)?;
    }
    ensure!(produce(TOPICS[1], id + 1, 1).is_err(), "the topic does not validate");
    let mut seconds = [0.0; 2];
    for index in [0, 1, 1, 0].repeat(ROUNDS as usize / 2) {
        let before = cluster.process.usage()?.cpu_seconds;
        produce(TOPICS[index], id, records)?;
        seconds[index] += cluster.process.usage()?.cpu_seconds - before;
    }
    let [plain, validated] = seconds.map(|seconds| seconds * 1e3 / megabytes as f64);
    Ok(Cost { plain, validated })
}
