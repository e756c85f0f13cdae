// SPDX-License-Identifier: Apache-2.0
//! The web console: HTML pages and a JSON API for a Kafka-compatible cluster. `odradek console` and `odradek dev` run
//! it by calling [`start`], which is the place to start reading. [`start_several`] serves several clusters, each below
//! a path of its own and with its own state, so that no other module has to tell clusters apart.
//!
//! A request first passes `guard`, which checks its host and origin, and then `login`. It reaches a handler in one of
//! the modules that `register` lists. The handler calls `odradek-admin` with a Kafka client that uses the visitor's
//! account, and returns a page or JSON. `render` then writes the HTML document.
//!
//! The console defines no permissions of its own: the brokers' ACLs decide what a visitor may do. All text that comes
//! from the cluster is untrusted. This crate does network I/O, but must not depend on a command line, on files, on
//! Kubernetes, or on the internals of a broker.

mod assets;
mod backup;
mod base_path;
mod brokers;
mod change_log;
mod changes;
mod chart;
mod clients;
mod cluster_list;
mod colours;
mod confirmation;
mod connectors;
mod format;
mod groups;
mod guard;
mod health;
mod hidden_partitions;
mod history;
mod html;
mod json;
mod layout;
mod limits;
mod login;
mod measurements;
mod mirrors;
mod options;
mod order;
mod platform;
mod problem;
mod quota_scope;
mod records;
mod render;
mod routes;
mod schemas;
mod server;
mod session;
mod settings;
mod site;
mod state;
mod tables;
mod topic_summary;
mod topics;
mod traffic;
mod urls;
mod users;

pub use base_path::BasePath;
pub use change_log::CHANGE_LOG_TARGET;
pub use login::{LoginOptions, OidcOptions};
pub use options::Options;
pub use platform::{
    Balancing, BalancingMove, ClusterStatus, Condition, ConnectorSummary, ConnectorTask, Owner, Owners, Platform,
};
pub use server::{Cluster, start, start_several};
pub use site::{Site, check_cluster_names};

/// Adds the pages and operations of all modules.
fn register(routes: &mut routes::Routes) {
    records::register(routes);
    health::register(routes);
    topics::register(routes);
    schemas::register(routes);
    groups::register(routes);
    clients::register(routes);
    connectors::register(routes);
    tables::register(routes);
    mirrors::register(routes);
    brokers::register(routes);
    traffic::register(routes);
    backup::register(routes);
    changes::register(routes);
    users::register(routes);
}
