// SPDX-License-Identifier: Apache-2.0
//! Tests with unchanged clients. Each test starts its own brokers.

mod admin;
mod arm64;
mod authorization;
mod broker_settings;
mod compaction;
mod console;
mod consumer_groups;
mod ecosystem;
mod empty_batches;
mod exactly_once;
mod failover;
mod files;
mod franz_go;
mod hand_over;
mod kcat;
mod kill;
mod legacy_clients;
mod mirror_figures;
mod native;
mod numbered;
mod older_java;
mod platform;
mod private_tls;
mod queues;
mod registry;
mod rest_proxy;
mod secured;
mod streams;
mod streams_groups;
mod tables;
mod tiered;
mod tokens;
mod tools;
mod volumes;
