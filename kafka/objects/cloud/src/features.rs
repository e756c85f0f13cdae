// SPDX-License-Identifier: Apache-2.0
//! Finds the parts of the S3 API that a server lacks. Each has a replacement that is as safe, but slower.
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_objects::StoreFailure;
use tracing::info;

use crate::failure::may_be_unsupported;

/// A part of the S3 API that not all compatible servers implement.
#[derive(Clone, Copy)]
pub(crate) enum Feature {
    /// The header `x-amz-checksum-crc64nvme` of an upload.
    Crc,
    /// `DeleteObjects`. The library sends it with a checksum header, which some servers reject as well.
    BulkDeletion,
}

impl Feature {
    fn replacement(self) -> &'static str {
        match self {
            Self::Crc => {
                "The store does not verify CRC-64 checksums, so each upload is signed with its SHA-256 instead."
            }
            Self::BulkDeletion => {
                "The store rejects the deletion of several objects at once, so they are deleted one by one."
            }
        }
    }
}

/// The features that a store has turned out to lack. Until the process restarts, such a feature is tried only after its
/// replacement was rejected, because several servers with different versions may share one address.
#[derive(Default)]
pub(crate) struct MissingFeatures {
    crc: AtomicBool,
    bulk_deletion: AtomicBool,
}

impl MissingFeatures {
    pub(crate) fn insert(&self, feature: Feature) {
        if !self.flag(feature).swap(true, Ordering::Relaxed) {
            info!(detail = feature.replacement(), "object store lacks a feature of S3; using a replacement");
        }
    }

    /// One sentence for each missing feature.
    pub(crate) fn replacements(&self) -> Vec<String> {
        let missing = [Feature::Crc, Feature::BulkDeletion].into_iter().filter(|feature| self.contains(*feature));
        missing.map(|feature| feature.replacement().to_owned()).collect()
    }

    /// Sends the request that needs the feature, or else its replacement. Servers word their rejections in many ways, so
    /// only the success of the replacement proves that the feature was the cause.
    pub(crate) async fn send_either(
        &self,
        feature: Feature,
        preferred: impl Future<Output = Result<(), StoreFailure>>,
        replacement: impl Future<Output = Result<(), StoreFailure>>,
    ) -> Result<(), StoreFailure> {
        if self.contains(feature) {
            // A server may need the feature without confirming it, as a bucket with Object Lock needs a checksum header.
            let result = replacement.await;
            return if result.as_ref().is_err_and(may_be_unsupported) { preferred.await.or(result) } else { result };
        }
        let result = preferred.await;
        if !result.as_ref().is_err_and(may_be_unsupported) {
            return result;
        }
        replacement.await?;
        self.insert(feature);
        Ok(())
    }

    fn contains(&self, feature: Feature) -> bool {
        self.flag(feature).load(Ordering::Relaxed)
    }

    fn flag(&self, feature: Feature) -> &AtomicBool {
        match feature {
            Feature::Crc => &self.crc,
            Feature::BulkDeletion => &self.bulk_deletion,
        }
    }
}
