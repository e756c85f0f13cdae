// SPDX-License-Identifier: Apache-2.0
//! Keeps one client from taking all places of the requests that wait for a partition (docs/design/account-limits.md,
//! "Waiting requests").
//!
//! A partition lets [`MAX_WAITS`] fetches wait, and as many writes. Any client may take the first half of these places, so
//! an ordinary request only reads a counter. A request that finds the first half taken needs a permit, and each client has
//! an allowance of the permits.
use std::sync::Arc;

use odradek_net::shared_limit::{LimitPermit, SharedLimit};
use odradek_net::{ConnectionContext, Flow};
use odradek_partition::{MAX_WAITS, WaitError};
use odradek_replication_tasks::Replica;

/// Requests of one kind that may wait for a partition without a permit.
const MAX_UNCOUNTED_WAITS: usize = MAX_WAITS / 2;
/// Permits of one kind. All partitions share them, because few partitions ever need any. Even if all permits are used for
/// the same partition, it has a place for each.
const MAX_PERMITS: usize = MAX_WAITS - MAX_UNCOUNTED_WAITS;

/// The permits of one broker.
#[derive(Debug)]
pub(crate) struct WaitLimit {
    fetches: Arc<SharedLimit>,
    writes: Arc<SharedLimit>,
}

impl WaitLimit {
    pub(crate) fn new() -> Self {
        Self { fetches: SharedLimit::new(MAX_PERMITS), writes: SharedLimit::new(MAX_PERMITS) }
    }

    /// Lets a consumer's request wait for a replica. If that needs a permit, adds it to `permits`, which the caller keeps
    /// during the wait. Fails if the client has used up its allowance.
    pub(crate) fn permit_fetch(
        &self,
        replica: &Replica,
        flow: &Flow,
        permits: &mut Vec<LimitPermit>,
    ) -> Result<(), WaitError> {
        if replica.waiting_fetches() >= MAX_UNCOUNTED_WAITS {
            permits.push(self.fetches.try_take(flow, 1).ok_or(WaitError::TooMany)?);
        }
        Ok(())
    }

    /// Lets a batch wait until it is committed. Returns the permit, if it needs one. Fails if the client has used up its
    /// allowance.
    pub(crate) fn permit_write(
        &self,
        replica: &Replica,
        connection: &ConnectionContext,
    ) -> Result<Option<LimitPermit>, WaitError> {
        if replica.waiting_writes() < MAX_UNCOUNTED_WAITS {
            return Ok(None);
        }
        self.writes.try_take(&connection.flow(), 1).map(Some).ok_or(WaitError::TooMany)
    }
}
