// SPDX-License-Identifier: Apache-2.0
//! The syntax of keys. A key may come from a damaged or forged object, and must not lead out of the store.
use crate::error::{StoreErrorKind, StoreFailure};

/// The three clouds allow 1,024 bytes. Half of that is for the prefix in the store's URL.
const MAX_KEY_BYTES: usize = 511;
/// The longest name of a file.
const MAX_SEGMENT_BYTES: usize = 255;

/// Checks a key: at most 511 bytes, in segments that `/` separates. A segment consists of ASCII letters, digits and `-_.=`,
/// and does not begin with a dot.
///
/// Some stores keep objects in directories. For their sake, callers must not use `a` as a key if `a/` is a prefix, and must
/// not rely on the order of `a/` relative to `a-b` and `a.b`.
///
/// # Errors
/// Fails with [`StoreErrorKind::InvalidRequest`] for any other text.
pub fn check_key(key: &str) -> Result<(), StoreFailure> {
    let is_valid = |segment: &str| {
        (1..=MAX_SEGMENT_BYTES).contains(&segment.len())
            && !segment.starts_with('.')
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte))
    };
    if key.len() <= MAX_KEY_BYTES && key.split('/').all(is_valid) {
        return Ok(());
    }
    let shown: String = key.chars().take(MAX_KEY_BYTES).collect();
    Err(StoreErrorKind::InvalidRequest.because(format!("{shown:?} is not a valid key")))
}

/// Checks the prefix of a listing, which is either empty, or a key followed by `/`.
///
/// # Errors
/// Fails with [`StoreErrorKind::InvalidRequest`] for any other text.
pub fn check_prefix(prefix: &str) -> Result<(), StoreFailure> {
    match prefix.strip_suffix('/') {
        Some(key) => check_key(key),
        None if prefix.is_empty() => Ok(()),
        None => Err(StoreErrorKind::InvalidRequest.because("a prefix must end with `/`")),
    }
}
