// SPDX-License-Identifier: Apache-2.0
//! The open connections of clients, from their first request on. `max.connections` bounds their number, and each entry
//! takes less than 2 KB of the memory that a connection may have anyway.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use odradek_client_metrics::Session;
use odradek_model::{MonotonicTime, Timestamp};
use odradek_net::ConnectionContext;
use odradek_wire::messages::ClientFigure;
use parking_lot::Mutex;

/// By the id of the connection.
#[derive(Debug, Default)]
pub(crate) struct Connections(Mutex<BTreeMap<u64, Arc<Connection>>>);

#[derive(Debug)]
pub(super) struct Connection {
    /// Shares the principal and the software with the connection, which may set them later.
    pub(super) context: ConnectionContext,
    pub(super) since: Timestamp,
    /// Whether the client has sent Produce in a version below 3.
    pub(super) uses_legacy_produce: AtomicBool,
    pub(super) session: Mutex<Session>,
    /// The figures of the last push, and until when they count as current.
    pub(super) figures: Mutex<Option<(Vec<ClientFigure>, MonotonicTime)>>,
}

impl Connections {
    pub(crate) fn add(&self, context: &ConnectionContext, since: Timestamp) {
        let connection = Connection {
            context: context.clone(),
            since,
            uses_legacy_produce: AtomicBool::new(false),
            session: Mutex::default(),
            figures: Mutex::default(),
        };
        self.0.lock().insert(context.end.id(), Arc::new(connection));
    }

    pub(crate) fn remove(&self, context: &ConnectionContext) {
        self.0.lock().remove(&context.end.id());
    }

    pub(super) fn get(&self, context: &ConnectionContext) -> Option<Arc<Connection>> {
        self.0.lock().get(&context.end.id()).cloned()
    }

    /// A copy, oldest first, so that new connections do not wait while a list is built.
    pub(super) fn all(&self) -> Vec<Arc<Connection>> {
        self.0.lock().values().cloned().collect()
    }
}
