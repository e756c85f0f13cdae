// SPDX-License-Identifier: Apache-2.0
//! Accounts for the memory of responses that are complete but must wait for the response to an earlier request on the
//! same connection.
//!
//! An earlier Fetch can wait for minutes, so these responses are charged as unread, like responses that a full socket
//! does not accept.
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::time::{Instant, Sleep, sleep};

use super::{ConnectionLimits, UNCHARGED_RESPONSE};
use crate::ConnectionContext;
use crate::budget::Charge;

pub(super) struct HeldResponses<'a> {
    limits: &'a ConnectionLimits,
    connection: &'a ConnectionContext,
    charge: Option<Charge>,
    /// The next check of the budget, while there is a charge.
    check: Option<Pin<Box<Sleep>>>,
}

impl<'a> HeldResponses<'a> {
    pub(super) fn new(limits: &'a ConnectionLimits, connection: &'a ConnectionContext) -> Self {
        Self { limits, connection, charge: None, check: None }
    }

    /// Sets their size in memory.
    pub(super) fn set_bytes(&mut self, bytes: usize) {
        if bytes <= UNCHARGED_RESPONSE {
            (self.charge, self.check) = (None, None);
        } else if self.charge.as_ref().is_none_or(|charge| charge.bytes() != bytes) {
            self.charge = Some(self.limits.responses.charge_unread(self.connection.flow(), bytes));
        }
    }

    /// Adds responses that have just become complete, until [`Self::set_bytes`] is called again.
    pub(super) fn add_bytes(&mut self, more: usize) {
        let charged = self.charge.as_ref().map_or(0, Charge::bytes);
        self.set_bytes(charged + more);
    }

    /// Ready if the connection has to be closed: it has held responses for some time, and others need the memory. That
    /// may be its own earlier request, which waits until its client has fewer unread responses.
    pub(super) fn poll_must_close(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.charge.is_none() {
            return Poll::Pending;
        }
        let (responses, interval) = (&self.limits.responses, self.limits.stall_timeout());
        let check = self.check.get_or_insert_with(|| Box::pin(sleep(interval)));
        while check.as_mut().poll(context).is_ready() {
            if responses.is_exceeded() || responses.has_too_much_unread(&self.connection.flow()) {
                return Poll::Ready(());
            }
            check.as_mut().reset(Instant::now() + interval);
        }
        Poll::Pending
    }
}
