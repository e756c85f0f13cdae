// SPDX-License-Identifier: Apache-2.0
//! Logs the sessions in again. Brokers check a password only for new connections, so a session with open connections or
//! cached permissions would not notice that its password has changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use odradek_client::Client;
use odradek_wire::messages::{MetadataRequest, MetadataResponse};
use parking_lot::Mutex;

use super::Session;

/// How often each login is checked again, and how long a service may cache a permission. A full table of sessions causes
/// 33 connections a second.
pub const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Checks at a time. With 20 ms for each, a full table takes 2.5 s.
const MAX_RECHECKS: usize = 8;
/// Time for the login at one broker, before the next broker is tried. It can include the renewal of a token.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// What the checks learn from each other.
#[derive(Debug, Default)]
pub(super) struct Recheck {
    /// Lists the brokers. Open connections go on working while the bootstrap address is down, so the checks must too.
    metadata: Mutex<MetadataResponse>,
    /// The brokers that have failed in this round. They are tried last, so a hung broker delays only the first checks.
    silent: Mutex<BTreeSet<i32>>,
}

impl Recheck {
    /// Ends the sessions that the brokers reject. A session goes on if no broker responds.
    pub(super) async fn check_all(&self, sessions: Vec<Arc<Session>>) {
        self.silent.lock().clear();
        let check = |session: Arc<Session>| Box::pin(self.check(session));
        futures::stream::iter(sessions).for_each_concurrent(MAX_RECHECKS, check).await;
    }

    async fn check(&self, session: Arc<Session>) {
        let mut client = Client::unconnected(session.config());
        client.set_brokers(&self.metadata.lock());
        let mut silent = self.silent.lock().clone();
        let request = |_| MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        match client.call_within(BROKER_TIMEOUT, &mut silent, request).await {
            Ok(metadata) => *self.metadata.lock() = metadata,
            Err(_) => session.end_if_rejected(),
        }
        session.end_if_renamed();
        self.silent.lock().extend(silent);
    }
}
