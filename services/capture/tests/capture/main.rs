// SPDX-License-Identifier: Apache-2.0
//! Tests of the writer, with a topic, a registry and a store in memory: single scenarios, and a simulation of random
//! histories. The tests of `odradek` run it with real brokers and real readers.
#![allow(clippy::unwrap_used, reason = "tests may panic")]
mod bad_records;
mod latest;
mod limits;
mod plain_files;
mod position;
mod progress;
mod recognition;
mod simulation;
mod topic;
mod world;
