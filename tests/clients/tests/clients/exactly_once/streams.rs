// SPDX-License-Identifier: Apache-2.0
//! Programs on Kafka Streams in classic groups, which are killed and started again while brokers are killed.

use crate::streams::program::CLASSIC_PROTOCOL;
use crate::streams::{smoke_test, word_count};
use anyhow::Result;
use odradek_client_tests::kills;

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn word_count_demo_counts_each_word_once_while_it_and_brokers_are_killed() -> Result<()> {
    word_count::check_with_kills(&mut kills::start_brokers()?, CLASSIC_PROTOCOL)
}

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn streams_smoke_test_succeeds_while_its_processor_and_brokers_are_killed() -> Result<()> {
    smoke_test::check_with_kills(&mut kills::start_brokers()?, CLASSIC_PROTOCOL)
}
