// SPDX-License-Identifier: Apache-2.0
//! Tests of the server through its public interface. One binary, since each one links the whole broker.
#![allow(clippy::disallowed_methods, reason = "a test gets the panic of a task from its handle")]
mod acls;
mod admin;
mod authorization;
mod client_quotas;
mod connections;
mod consumer_groups;
mod controller_requests;
mod delete_groups;
mod delete_records;
mod describing;
mod encrypted_connections;
mod encrypted_operator;
mod encrypted_peers;
mod every_request;
mod group_offsets;
mod group_settings;
mod groups_on_replicas;
mod handlers;
mod ignored_case;
mod journal;
mod large_responses;
mod lost_leaders;
mod memory;
mod metrics;
mod private;
mod recovery;
mod replication;
mod scram_credentials;
mod settings;
mod storage;
mod streams_groups;
mod support;
mod transactions;
