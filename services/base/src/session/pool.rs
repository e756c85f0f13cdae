// SPDX-License-Identifier: Apache-2.0
//! The pool of Kafka clients that belongs to a session, which lets a request reuse the connections of the previous
//! request.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use odradek_client::{Client, Error, Isolation};
use odradek_wire::client::ClientError;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::Session;
use crate::limits::{Limit, LimitKey, Permit};

/// Clients of a session: for a page of the console, its live parts, and a second tab.
pub(super) const MAX_SESSION_CLIENTS: usize = 4;
/// Clients of the session that all callers of a service without login share.
pub(super) const MAX_SHARED_CLIENTS: usize = 16;
/// Idle clients of all sessions. With three brokers they have 512 sockets, half of the usual limit of a process.
pub(super) const MAX_IDLE_CLIENTS: usize = 128;
/// How long a client is reused: half of the time after which brokers close an idle connection by default.
const MAX_AGE: Duration = Duration::from_mins(5);
/// How long a request waits for a client: the timeout of the request that holds one.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct IdleClient {
    client: Client,
    connected: Instant,
    /// Counts it in [`MAX_IDLE_CLIENTS`].
    _permit: Permit,
}

#[derive(Debug)]
pub(super) struct Pool {
    in_use: Arc<Semaphore>,
    idle: Mutex<Vec<IdleClient>>,
    idle_limit: Arc<Limit>,
    limit_key: LimitKey,
}

impl Pool {
    pub(super) fn new(size: usize, idle_limit: Arc<Limit>, limit_key: LimitKey) -> Self {
        Self { in_use: Arc::new(Semaphore::new(size)), idle: Mutex::default(), idle_limit, limit_key }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<IdleClient>> {
        self.idle.lock()
    }

    pub(super) fn close_old_clients(&self) {
        self.idle().retain(|idle| idle.connected.elapsed() < MAX_AGE);
    }

    /// Keeps a client for the next request, unless the account has used up its allowance of the idle ones.
    pub(super) fn put(&self, mut client: Client, connected: Instant) {
        if let Ok(permit) = self.idle_limit.try_acquire(&self.limit_key, 1) {
            client.set_isolation(Isolation::default());
            self.idle().push(IdleClient { client, connected, _permit: permit });
        }
    }
}

/// A client that returns to its session when it is dropped.
#[derive(Debug)]
pub struct PooledClient {
    /// `None` only during the drop.
    client: Option<Client>,
    connected: Instant,
    session: Arc<Session>,
    _permit: OwnedSemaphorePermit,
}

impl PooledClient {
    pub(super) async fn take(session: Arc<Session>) -> Result<Self, Error> {
        let Ok(Ok(permit)) = timeout(WAIT_TIMEOUT, Arc::clone(&session.pool.in_use).acquire_owned()).await else {
            let address = session.shared.cluster.borrow().bootstrap.join(",");
            let cause = ClientError::TimedOut { step: "waiting for earlier requests", limit: WAIT_TIMEOUT };
            return Err(Error::Unreachable { address, cause });
        };
        session.pool.close_old_clients();
        let idle = session.pool.idle().pop();
        let (client, connected) = match idle {
            Some(idle) => (idle.client, idle.connected),
            None => (session.connect().await?, Instant::now()),
        };
        Ok(Self { client: Some(client), connected, session, _permit: permit })
    }
}

impl Deref for PooledClient {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client.as_ref().expect("the client is present until the drop")
    }
}

impl DerefMut for PooledClient {
    fn deref_mut(&mut self) -> &mut Client {
        self.client.as_mut().expect("the client is present until the drop")
    }
}

impl Drop for PooledClient {
    fn drop(&mut self) {
        // A cancelled request has closed its connection, so the client has no pending response.
        if let Some(client) = self.client.take() {
            self.session.pool.put(client, self.connected);
        }
    }
}
