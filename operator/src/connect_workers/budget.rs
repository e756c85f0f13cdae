// SPDX-License-Identifier: Apache-2.0
//! Bounds the memory that all Connects occupy, since the author of a Connect chooses the program that responds to the
//! operator, and the sizes of its pods and Secrets.
//!
//! A namespace may hold only as much as it leaves free. One namespace thus gets at most half of the budget, and the next
//! one half of the rest. A request fails instead of waiting for memory, so a slow worker delays no other namespace.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Memory that all namespaces share. Clones refer to the same memory.
#[derive(Clone)]
pub(super) struct Budget {
    max_bytes: usize,
    /// The bytes that each namespace holds.
    held: Arc<Mutex<HashMap<String, usize>>>,
}

/// Bytes that count against a namespace until this value is dropped.
pub(super) struct Charge {
    budget: Budget,
    namespace: String,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, held: Arc::default() }
    }

    /// An empty charge.
    pub(super) fn charge(&self, namespace: String) -> Charge {
        Charge { budget: self.clone(), namespace, bytes: 0 }
    }
}

impl Charge {
    /// Another empty charge for the same namespace.
    pub(super) fn sibling(&self) -> Self {
        self.budget.charge(self.namespace.clone())
    }

    /// Adds bytes; false if the namespace may not hold them.
    #[must_use]
    pub(super) fn try_grow(&mut self, bytes: usize) -> bool {
        let mut held = self.budget.held.lock();
        let own = held.get(&self.namespace).copied().unwrap_or(0) + bytes;
        let free = self.budget.max_bytes.saturating_sub(held.values().sum::<usize>() + bytes);
        if own > free {
            return false;
        }
        held.insert(self.namespace.clone(), own);
        self.bytes += bytes;
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut held = self.budget.held.lock();
        let Some(own) = held.get_mut(&self.namespace) else { return };
        *own -= self.bytes;
        if *own == 0 {
            held.remove(&self.namespace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: usize = 1000;

    #[test]
    fn a_namespace_leaves_as_much_as_it_holds() {
        let budget = Budget::new(MAX_BYTES);
        let (mut first, mut second) = (budget.charge("a".into()), budget.charge("b".into()));
        assert!(first.try_grow(MAX_BYTES / 2) && !first.sibling().try_grow(1));
        assert!(second.try_grow(MAX_BYTES / 4) && !second.try_grow(1));
        drop(first);
        assert!(second.try_grow(MAX_BYTES / 4));
        drop(second);
        assert!(budget.held.lock().is_empty());
    }
}
