// SPDX-License-Identifier: Apache-2.0
//! Models the connections of producers.
//!
//! A broker reads a connection's batches in the order in which they were sent, and reads no further batch once one is
//! lost. If one request fails, the client closes the connection, and all other requests on it fail too.

use std::collections::BTreeMap;

use odradek_partition::Acks;

use crate::cluster::message::{CallId, Request};
use crate::network::Endpoint;

/// The connections of all producers with `acks=all`.
#[derive(Debug, Default)]
pub(super) struct Connections {
    /// The requests that were sent on the open connection of a client to a broker.
    open: BTreeMap<(Endpoint, usize), Vec<CallId>>,
    /// The requests that no broker has read, each with the previous one on its connection.
    unread: BTreeMap<CallId, Option<CallId>>,
    /// Requests that have arrived before the previous one, by that one.
    early: BTreeMap<CallId, (CallId, Request)>,
}

impl Connections {
    pub(super) fn send(&mut self, from: Endpoint, to: usize, call: CallId, request: &Request) {
        if matches!(request, Request::Produce { acks: Acks::All, .. }) {
            let sent = self.open.entry((from, to)).or_default();
            self.unread.insert(call, sent.last().copied());
            sent.push(call);
        }
    }

    /// The requests that the broker reads now that this one has arrived.
    pub(super) fn receive(&mut self, call: CallId, request: Request) -> Vec<(CallId, Request)> {
        if let Some(previous) = self.unread.get(&call).copied().flatten()
            && self.unread.contains_key(&previous)
        {
            self.early.insert(previous, (call, request));
            return Vec::new();
        }
        let read = std::iter::successors(Some((call, request)), |(call, _)| self.early.remove(call));
        let read: Vec<_> = read.collect();
        for (call, _) in &read {
            self.unread.remove(call);
        }
        read
    }

    /// The broker has closed the connection of this request, so it reads none of the later ones.
    pub(super) fn stop_reading(&mut self, call: CallId) {
        self.unread.insert(call, None);
    }

    /// Closes the connection of a failed request. Returns all requests that were sent on it.
    pub(super) fn close(&mut self, from: Endpoint, to: usize, call: CallId) -> Vec<CallId> {
        let has_call = self.open.get(&(from, to)).is_some_and(|sent| sent.contains(&call));
        let sent = if has_call { self.open.remove(&(from, to)) } else { None };
        sent.unwrap_or_default()
    }
}
