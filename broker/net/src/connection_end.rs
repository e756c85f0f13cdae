// SPDX-License-Identifier: Apache-2.0
//! Reports the end of a connection to state that lives only as long as the connection, such as a share session.
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

use super::CloseReason;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// The end of one connection.
#[derive(Debug)]
pub struct ConnectionEnd {
    id: u64,
    is_watched: AtomicBool,
    is_probed: AtomicBool,
    is_closing: AtomicBool,
    has_unsent_response: AtomicBool,
    has_lost_response: AtomicBool,
    reason: OnceLock<CloseReason>,
    closed: Notify,
}

impl Default for ConnectionEnd {
    fn default() -> Self {
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            is_watched: AtomicBool::new(false),
            is_probed: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            has_unsent_response: AtomicBool::new(false),
            has_lost_response: AtomicBool::new(false),
            reason: OnceLock::new(),
            closed: Notify::new(),
        }
    }
}

impl ConnectionEnd {
    /// A number that no other connection of this process has.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns true for the first caller, which then waits for [`Self::closed`].
    pub fn start_watching(&self) -> bool {
        !self.is_watched.swap(true, Ordering::Relaxed)
    }

    /// Why the connection was closed, or `None` while it is open.
    pub fn reason(&self) -> Option<CloseReason> {
        self.reason.get().copied()
    }

    /// Waits until the connection is closed and its pending requests are dropped. Cancel safe.
    pub async fn closed(&self) -> CloseReason {
        loop {
            let closed = self.closed.notified();
            if let Some(reason) = self.reason() {
                return reason;
            }
            closed.await;
        }
    }

    /// Asks for [`Self::has_lost_response`] to report on the next response that the connection writes.
    pub fn track_next_response(&self) {
        self.has_unsent_response.store(true, Ordering::Relaxed);
    }

    /// Whether the client had gone before the first byte of a tracked response. A client that leaves later may have left
    /// because of the response.
    pub fn has_lost_response(&self) -> bool {
        self.has_lost_response.load(Ordering::Relaxed)
    }

    /// Notes that the connection is closed. The first reason counts.
    pub fn close(&self, reason: CloseReason) {
        let _ = self.reason.set(reason);
        self.closed.notify_waiters();
    }

    /// Whether [`Self::start_watching`] was called.
    pub fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Whether the broker only finishes the requests that it has already read.
    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    pub(crate) fn note_closing(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Returns true once for a watched connection. The caller then switches TCP keepalive on.
    pub(crate) fn start_probing(&self) -> bool {
        self.is_watched() && !self.is_probed.swap(true, Ordering::Relaxed)
    }

    /// Notes that the connection begins to write a response, and whether the client has already gone.
    pub(crate) fn note_write(&self, is_client_gone: bool) {
        if self.has_unsent_response.load(Ordering::Relaxed) {
            self.has_unsent_response.store(false, Ordering::Relaxed);
            self.has_lost_response.fetch_or(is_client_gone, Ordering::Relaxed);
        }
    }
}
