// SPDX-License-Identifier: Apache-2.0
//! Tests of the objects that the operator plans, and of its requests to a real broker.

#![allow(clippy::unwrap_used)]

mod backup;
mod balancing;
mod bucket;
mod build_expected;
mod capture;
mod connect;
mod connect_worker;
mod connectors;
mod console;
mod encrypted_broker;
mod http_services;
mod listener_choice;
mod listeners;
mod local_broker;
mod maintenance;
mod mirrors;
mod placement;
mod planned;
mod real_broker;
mod rest_proxy;
mod routes;
mod schema_registry;
mod users;
mod volume_growth;
