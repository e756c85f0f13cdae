// SPDX-License-Identifier: Apache-2.0
//! The feature levels that this version supports. Level 1 is the first, and has all of today's features.
//!
//! A later level stands for something that an older broker would get wrong, such as a new kind of record. A cluster uses it only
//! once [`Image::feature_level`](crate::Image::feature_level) has reached that level (CONTRIBUTING.md, "A new feature level").

/// The highest feature level that this version supports, and the level of a new cluster.
#[cfg(not(test))]
pub const SUPPORTED_FEATURE_LEVEL: u32 = 1;

/// The unit tests of this crate have one more level, which adds nothing, so that they can raise the level of a cluster.
#[cfg(test)]
pub const SUPPORTED_FEATURE_LEVEL: u32 = 2;
