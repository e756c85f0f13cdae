// SPDX-License-Identifier: Apache-2.0
//! A limit that all clients share, for a resource such as bytes or open files. A request never waits for it: the
//! request either gets the resource at once or continues without it.
//!
//! This is [`Allowances`] for flows, with a lock and with a guard that returns the units.
use std::sync::Arc;

use odradek_model::Allowances;
use parking_lot::{Mutex, MutexGuard};

use crate::Flow;

/// A number of units, such as bytes or open files.
#[derive(Debug)]
pub struct SharedLimit {
    usage: Mutex<Allowances<Flow>>,
}

/// Units that a flow holds. Dropping it returns them.
#[derive(Debug)]
pub struct LimitPermit {
    limit: Arc<SharedLimit>,
    flow: Flow,
    units: usize,
}

impl SharedLimit {
    /// A limit of `total` units.
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { usage: Mutex::new(Allowances::new(total)) })
    }

    /// Takes `units`, unless the flow would exceed its allowance. While nothing is taken, one request may have any
    /// number, so that no request is too large for ever. Never waits.
    pub fn try_take(self: &Arc<Self>, flow: &Flow, units: usize) -> Option<LimitPermit> {
        let mut usage = self.usage();
        if usage.used() == 0 {
            usage.add(flow, units);
        } else {
            usage.try_take(flow, units).ok()?;
        }
        Some(LimitPermit { limit: Arc::clone(self), flow: flow.clone(), units })
    }

    fn usage(&self) -> MutexGuard<'_, Allowances<Flow>> {
        self.usage.lock()
    }
}

impl Drop for LimitPermit {
    fn drop(&mut self) {
        self.limit.usage().release(&self.flow, self.units);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flow_leaves_half_of_the_rest_to_the_others() {
        let limit = SharedLimit::new(64);
        let flow = |host| Flow::new(None, [10, 0, 0, host].into());
        let take_all = |host| std::iter::from_fn(|| limit.try_take(&flow(host), 1)).collect::<Vec<_>>();
        let taken = [1, 2, 3].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [32, 16, 8]);
        assert!(limit.try_take(&flow(4), 100).is_none());
        drop(taken);
        assert_eq!(limit.usage().used(), 0);
        let oversized = limit.try_take(&flow(4), 100);
        assert!(oversized.is_some() && limit.try_take(&flow(1), 1).is_none());
    }
}
