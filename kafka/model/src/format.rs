// SPDX-License-Identifier: Apache-2.0
//! The version of the format in which a cluster stores its data, in data directories and in buckets.
use thiserror::Error;

/// The only format that this version reads and writes. It is stored in the identity of each data directory, and in each
/// snapshot and object in a bucket.
///
/// Raise it with each change after which existing data would be misread. The numbers 1 to 3 belong to builds from before
/// the first release.
pub const FORMAT_VERSION: u32 = 4;

/// Data is intact, but has another format than [`FORMAT_VERSION`]. The caller names the directory or the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum OtherFormat {
    /// The data has this lower format version.
    #[error(
        "an earlier version of Odradek wrote it in format {0}, but this version reads only format {FORMAT_VERSION}. \
         Nothing was changed. Keep using the version that wrote it, or start a new cluster in another location and copy \
         the records from the old cluster"
    )]
    Older(u64),
    /// The data has this higher format version.
    #[error(
        "a newer version of Odradek wrote it in format {0}, but this version reads only format {FORMAT_VERSION}. \
         Nothing was changed. Use the version that wrote it"
    )]
    Newer(u64),
}

/// Compares a stored format version with [`FORMAT_VERSION`].
///
/// # Errors
/// Fails if they differ.
pub fn check_format(found: u64) -> Result<(), OtherFormat> {
    match found.cmp(&u64::from(FORMAT_VERSION)) {
        std::cmp::Ordering::Less => Err(OtherFormat::Older(found)),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(OtherFormat::Newer(found)),
    }
}
