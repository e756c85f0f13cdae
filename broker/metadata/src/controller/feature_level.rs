// SPDX-License-Identifier: Apache-2.0
//! Finalises an upgrade by raising the cluster's feature level. From then on records of that level may be written,
//! and brokers whose version does not support it are refused.

use odradek_model::BrokerId;
use thiserror::Error;

use super::Decision;
use crate::records::FeatureLevelRecord;
use crate::{Image, SUPPORTED_FEATURE_LEVEL};

/// Raises the feature level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateFeatureLevel {
    /// The new level.
    pub level: u32,
    /// Only validate the request.
    pub validate_only: bool,
}

/// Why the level was not raised (`FEATURE_UPDATE_FAILED`, 96).
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum UpdateFeatureLevelError {
    /// Levels cannot be lowered: older versions cannot read the records of the current level.
    #[error("the feature level is {present} and cannot be lowered to {wanted}")]
    Downgrade {
        /// The current level.
        present: u32,
        /// The requested level.
        wanted: u32,
    },
    /// This version does not support the level.
    #[error("the controller supports feature levels up to {SUPPORTED_FEATURE_LEVEL}, not {0}")]
    Unsupported(u32),
    /// A registered broker does not support the level.
    #[error("broker {broker} supports feature levels up to {supported}: upgrade it, or unregister it, first")]
    BrokerTooOld {
        broker: BrokerId,
        /// The highest level that it supports.
        supported: u32,
    },
}

pub(super) fn decide(image: &Image, command: &UpdateFeatureLevel) -> Decision<Result<u32, UpdateFeatureLevelError>> {
    let (present, wanted) = (image.feature_level(), command.level);
    let refuse = |error| Decision { records: Vec::new(), reply: Err(error) };
    if wanted < present {
        return refuse(UpdateFeatureLevelError::Downgrade { present, wanted });
    }
    if wanted > SUPPORTED_FEATURE_LEVEL {
        return refuse(UpdateFeatureLevelError::Unsupported(wanted));
    }
    if let Some(broker) = image.brokers().find(|broker| broker.supported_feature_level < wanted) {
        let supported = broker.supported_feature_level;
        return refuse(UpdateFeatureLevelError::BrokerTooOld { broker: broker.id, supported });
    }
    let records = if wanted == present || command.validate_only {
        vec![]
    } else {
        vec![FeatureLevelRecord { level: wanted }.into()]
    };
    Decision { records, reply: Ok(wanted) }
}
