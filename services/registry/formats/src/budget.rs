// SPDX-License-Identifier: Apache-2.0
//! The size limits for schemas, and the budget that bounds the work spent on them.

use crate::error::Error;

/// The bytes of one schema: a record of `_schemas` has at most about this size with Kafka's default settings.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;

/// The bytes of a schema together with its dependencies. Parsed, a text takes up to 30 times its size.
pub const MAX_TOTAL_BYTES: usize = 2 * MAX_SCHEMA_BYTES;

/// The direct and indirect dependencies of one schema: schemas of 2 KB then reach [`MAX_TOTAL_BYTES`].
pub const MAX_DEPENDENCIES: usize = 1000;

/// The levels of nesting in a text or a decoded value. It is below the 128 levels that serde_json reads.
pub const MAX_DEPTH: usize = 100;

/// The incompatibilities that one comparison reports: more than a person reads.
pub const MAX_MESSAGES: usize = 100;

/// The levels of [`Budget::nested`]. At 5 KB a level in a debug build, they take half of a thread's 2 MiB of stack.
const MAX_RECURSION: usize = 2 * MAX_DEPTH;

/// The bytes that one step may copy, compare, hash or keep.
const BYTES_PER_STEP: usize = 16;

/// The work that calls may still do. One step stands for at most 250 ns, and for 16 bytes of memory.
///
/// A budget counts instead of reading a clock, so every instance of the registry comes to the same result.
#[derive(Debug)]
pub struct Budget {
    steps: usize,
    depth: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(Self::MAX_STEPS)
    }
}

impl Budget {
    /// The steps of the default budget: 1 s and 64 MB.
    pub const MAX_STEPS: usize = 4_000_000;

    /// A budget of this number of steps.
    pub fn new(steps: usize) -> Self {
        Self { steps, depth: 0 }
    }

    /// The steps that are left.
    pub fn remaining(&self) -> usize {
        self.steps
    }

    /// Takes steps from the budget. A failure spends the rest.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Error> {
        let remaining = self.steps.checked_sub(steps);
        self.steps = remaining.unwrap_or(0);
        remaining.map(drop).ok_or(Error::TooComplex)
    }

    /// Pays for copying, comparing, hashing or keeping this number of bytes: at least one step.
    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    /// Runs one level of a recursion, for one step. Every recursion that follows references goes through here.
    pub(crate) fn nested<T>(&mut self, level: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.spend(1)?;
        if self.depth == MAX_RECURSION {
            return Err(Error::TooDeep);
        }
        self.depth += 1;
        let result = level(self);
        self.depth -= 1;
        result
    }
}
