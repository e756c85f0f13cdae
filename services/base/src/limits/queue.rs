// SPDX-License-Identifier: Apache-2.0
//! Decides which requests get units of a limit, and in which order the waiting ones get them.
//!
//! The requests of one holder are served in order, and holders take turns. A request never waits behind a request of
//! another holder that does not fit.

use std::collections::VecDeque;

use odradek_model::{AllowanceHolder, Allowances};
use tokio::sync::oneshot;

/// A request that exceeds its holder's allowance must leave this part of the limit free: 4 of 64 MiB, for
/// usual requests.
const RESERVE_DIVISOR: usize = 16;

#[derive(Debug)]
struct Waiter {
    ticket: u64,
    amount: usize,
    granted: oneshot::Sender<()>,
}

/// Invariant: between two calls, no holder's first waiter fits.
#[derive(Debug)]
pub(super) struct Queue<K> {
    allowances: Allowances<K>,
    /// Only holders with a waiter. Each waiter is a request, so the connections bound their number.
    waiting: VecDeque<(K, VecDeque<Waiter>)>,
    last_ticket: u64,
}

impl<K: AllowanceHolder> Queue<K> {
    pub(super) fn new(limit: usize) -> Self {
        Self { allowances: Allowances::new(limit), waiting: VecDeque::new(), last_ticket: 0 }
    }

    pub(super) fn allowances(&self) -> &Allowances<K> {
        &self.allowances
    }

    /// The allowance of a holder that is alone. No larger amount ever fits.
    pub(super) fn largest_allowance(&self, holder: &K) -> usize {
        Allowances::new(self.allowances.limit()).allowance_of(holder)
    }

    /// The largest requests need half of their limit, which is more than an allowance as soon as another holder uses one
    /// byte. So a holder that uses nothing may exceed its allowance with one request.
    fn fits(&self, holder: &K, amount: usize) -> bool {
        let (allowances, limit) = (&self.allowances, self.allowances.limit());
        amount <= allowances.available_to(holder)
            || (allowances.used_by(holder) == 0
                && amount <= self.largest_allowance(holder)
                && allowances.used() + amount <= limit - limit / RESERVE_DIVISOR)
    }

    fn position(&self, holder: &K) -> Option<usize> {
        self.waiting.iter().position(|(other, _)| other == holder)
    }

    /// Takes `amount` if it fits, and if no earlier request of the holder waits.
    pub(super) fn try_take(&mut self, holder: &K, amount: usize) -> bool {
        let is_granted = amount == 0 || (self.position(holder).is_none() && self.fits(holder, amount));
        if is_granted {
            self.allowances.add(holder, amount);
        }
        is_granted
    }

    /// Queues a request that [`Self::try_take`] has just rejected. Returns its ticket, and a receiver that completes when
    /// the amount has been taken for it.
    pub(super) fn push(&mut self, holder: &K, amount: usize) -> (u64, oneshot::Receiver<()>) {
        self.last_ticket += 1;
        let (granted, receiver) = oneshot::channel();
        let waiter = Waiter { ticket: self.last_ticket, amount, granted };
        match self.position(holder) {
            Some(index) => self.waiting[index].1.push_back(waiter),
            None => self.waiting.push_back((holder.clone(), VecDeque::from([waiter]))),
        }
        (self.last_ticket, receiver)
    }

    /// Returns `amount` to the limit. If the request with `ticket` still waits, it has taken nothing, and is only removed.
    pub(super) fn release(&mut self, holder: &K, amount: usize, ticket: Option<u64>) {
        if ticket.and_then(|ticket| self.remove_waiter(holder, ticket)).is_none() {
            self.allowances.release(holder, amount);
        }
        while let Some(index) = self.waiting.iter().position(|(next, waiters)| self.fits(next, waiters[0].amount))
            && let Some((next, mut waiters)) = self.waiting.remove(index)
            && let Some(waiter) = waiters.pop_front()
        {
            self.allowances.add(&next, waiter.amount);
            // A request that has just given up releases the amount again.
            let _ = waiter.granted.send(());
            if !waiters.is_empty() {
                self.waiting.push_back((next, waiters));
            }
        }
    }

    fn remove_waiter(&mut self, holder: &K, ticket: u64) -> Option<Waiter> {
        let index = self.position(holder)?;
        let waiters = &mut self.waiting[index].1;
        let place = waiters.iter().position(|waiter| waiter.ticket == ticket)?;
        let waiter = waiters.remove(place);
        if waiters.is_empty() {
            self.waiting.remove(index);
        }
        waiter
    }
}
