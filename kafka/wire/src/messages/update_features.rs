// SPDX-License-Identifier: Apache-2.0
//! UpdateFeatures (key 57): raises or lowers the finalized features of the cluster (KIP-584, KIP-778).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// Updates features.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct UpdateFeaturesRequest {
    /// Request timeout in milliseconds.
    #[wire(default = 60_000)]
    pub timeout_ms: i32,
    /// The features.
    pub feature_updates: Vec<FeatureUpdateKey>,
    /// Only validate the request.
    #[wire(versions = "1+")]
    pub validate_only: bool,
}

/// The update of one feature.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FeatureUpdateKey {
    /// Name of the feature.
    pub feature: Text,
    /// The new level; below 1 to remove the feature.
    pub max_version_level: i16,
    /// Whether the level may be lowered.
    #[wire(versions = "0")]
    pub allow_downgrade: bool,
    /// 1: upgrade; 2: downgrade without loss of metadata; 3: any downgrade.
    #[wire(versions = "1+", default = 1)]
    pub upgrade_type: i8,
}

/// Results of the updates.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "0+")]
pub struct UpdateFeaturesResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Results by feature.
    #[wire(versions = "0-1", ignorable)]
    pub results: Vec<UpdatableFeatureResult>,
}

/// Result of one update.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UpdatableFeatureResult {
    /// Name of the feature.
    pub feature: Text,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
