// SPDX-License-Identifier: Apache-2.0
//! The console: pages and a JSON API for one Kafka-compatible cluster. [`start`] runs it.
//!
//! A request passes `guard` (host and origin) and `login`, and reaches a handler in one of the modules that
//! `register` names. The handler calls `odradek-admin` with a client of the visitor's account, and returns a page or
//! JSON. `render` writes the document.
//!
//! Has no permissions of its own for visitors: the brokers' ACLs decide. All text from the cluster is untrusted. Must not
//! depend on a command line, on files, on Kubernetes, or on how a broker works.

mod assets;
mod brokers;
mod change_log;
mod changes;
mod chart;
mod confirmation;
mod connectors;
mod format;
mod groups;
mod guard;
mod health;
mod history;
mod html;
mod json;
mod layout;
mod limits;
mod login;
mod measurements;
mod options;
mod platform;
mod problem;
mod records;
mod render;
mod routes;
mod schemas;
mod server;
mod session;
mod settings;
mod state;
mod topic_summary;
mod topics;
mod urls;
mod users;

pub use change_log::CHANGE_LOG_TARGET;
pub use login::{LoginOptions, OidcOptions};
pub use options::Options;
pub use platform::{ClusterStatus, Condition, ConnectorSummary, ConnectorTask, Owner, Owners, Platform};
pub use server::start;

/// Adds the pages and operations of all modules.
fn register(routes: &mut routes::Routes) {
    records::register(routes);
    health::register(routes);
    topics::register(routes);
    schemas::register(routes);
    groups::register(routes);
    connectors::register(routes);
    brokers::register(routes);
    changes::register(routes);
    users::register(routes);
}
