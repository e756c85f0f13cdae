// SPDX-License-Identifier: Apache-2.0
//! A limit that all clients share, for a resource such as bytes or open files. A request never waits for it: the
//! request either gets the resource at once or continues without it.
//!
//! As in [`crate::budget`], a flow may hold no more than the amount that was still free. That is about half of the
//! limit if the flow is alone, and a third each if there are two flows. So some of the resource is always left for a
//! new client.
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::Flow;

/// A number of units, such as bytes or open files.
#[derive(Debug)]
pub struct SharedLimit {
    total: usize,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    all: usize,
    /// Only the flows that hold something.
    by_flow: HashMap<Flow, usize>,
}

/// Units that a flow holds. Dropping it returns them.
#[derive(Debug)]
pub struct Share {
    limit: Arc<SharedLimit>,
    flow: Flow,
    units: usize,
}

impl SharedLimit {
    /// A limit of `total` units.
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { total, usage: Mutex::default() })
    }

    /// Takes `units`, unless the flow would exceed its share. While nothing is taken, one request may have any number, so
    /// that no request is too large for ever. Never waits.
    pub fn try_take(self: &Arc<Self>, flow: &Flow, units: usize) -> Option<Share> {
        let mut usage = self.usage();
        let of_flow = usage.by_flow.get(flow).copied().unwrap_or(0) + units;
        if usage.all > 0 && of_flow > self.total.saturating_sub(usage.all) {
            return None;
        }
        usage.all += units;
        usage.by_flow.insert(flow.clone(), of_flow);
        Some(Share { limit: Arc::clone(self), flow: flow.clone(), units })
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut usage = self.limit.usage();
        usage.all -= self.units;
        match usage.by_flow.get_mut(&self.flow) {
            Some(of_flow) if *of_flow > self.units => *of_flow -= self.units,
            _ => _ = usage.by_flow.remove(&self.flow),
        }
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
        assert!(limit.usage().by_flow.is_empty());
        let oversized = limit.try_take(&flow(4), 100);
        assert!(oversized.is_some() && limit.try_take(&flow(1), 1).is_none());
    }
}
