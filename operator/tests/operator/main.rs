// SPDX-License-Identifier: Apache-2.0
//! Tests of the operator on a real API server, and of its charts and manifests.

#![allow(clippy::unwrap_used)]
#![expect(clippy::print_stdout, reason = "prints scenarios and measurements")]

mod bucket;
mod bucket_restores;
mod captures;
mod certificates;
mod chart;
mod clusters;
mod commands;
mod connectors;
mod connects;
mod console;
mod converted;
mod definitions;
mod findings;
mod gitops;
mod groups;
mod histories;
mod http_services;
mod identities;
mod listeners;
mod mirrors;
mod placement;
mod process;
mod rest_proxy;
mod restores;
mod rollouts;
mod routes;
mod scenario;
mod schema_registry;
mod settings;
mod support;
mod tenants;
mod topics;
mod users;
mod volume_growth;
