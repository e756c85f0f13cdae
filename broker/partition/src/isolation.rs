// SPDX-License-Identifier: Apache-2.0
//! The isolation level, which determines which transactional records a consumer sees.

/// Isolation level of a consumer (KIP-98).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Isolation {
    /// Reads up to the high watermark.
    ReadUncommitted,
    /// Reads up to the last stable offset: no records of open transactions.
    ReadCommitted,
}
