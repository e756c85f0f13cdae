// SPDX-License-Identifier: Apache-2.0
//! Kafka Connect, Debezium and MirrorMaker 2, unchanged, against the cluster under test.
//! `ODRADEK_CHECK_AGAINST=kafka` shows that the same checks pass with Apache Kafka, except for the move from
//! Kafka, which always ends in Odradek.

mod files;
mod migration;
mod mirrors;
pub(crate) mod tables;
