// SPDX-License-Identifier: Apache-2.0
//! Unchanged programs that use transactions, against the cluster under test, while clients and brokers are killed.
//! `ODRADEK_CHECK_AGAINST=kafka` shows that the same checks pass with Apache Kafka.

mod copied_topic;
mod copiers;
mod frameworks;
mod ledger;
mod streams;
mod topic;
mod transfers;
mod upgrade;
