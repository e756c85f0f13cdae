// SPDX-License-Identifier: Apache-2.0
//! Switches tiered storage on and off for a topic (KIP-950). The error messages match Kafka's as far as its tests of
//! clients compare them.

use std::ops::Range;

use bytes::Bytes;
use odradek_model::{
    BucketPhase, SettingError, TIERED_STORAGE_ENABLE, TieredPhase, TieringSettings, TopicId, TopicIdPartition,
    TopicName,
};

use super::ControllerSettings;
use crate::image::first_bucket_state;
use crate::records::{TieredPartitionRecord, TieredTopicRecord};
use crate::{Record, TopicImage};

/// Checks that the topic may become tiered.
pub(super) fn check_allowed(settings: &ControllerSettings, topic: &TopicName) -> Result<(), SettingError> {
    if topic.is_internal() {
        return Err(SettingError::Conflict(format!("the internal topic {topic} cannot use tiered storage")));
    }
    if settings.is_enabled(TIERED_STORAGE_ENABLE) {
        return Ok(());
    }
    let reason = "Tiered Storage functionality is disabled in the broker. Before you set remote.storage.enable=true, \
                  add spec.bucket to the Cluster, or tieredStorage to the configuration of each broker.";
    Err(SettingError::Conflict(reason.to_owned()))
}

/// The records for new partitions of a tiered topic. Their logs start at 0, so their leaders have no start to report.
pub(super) fn first_states(topic: TopicId, partitions: Range<usize>) -> impl Iterator<Item = Record> {
    partitions.map(move |index| {
        let key = TopicIdPartition { topic, partition: index as i32 };
        Record::from(TieredPartitionRecord::new(key, &first_bucket_state(BucketPhase::Tiered(TieredPhase::Active))))
    })
}

/// The record that makes the partitions follow the topic's new settings; `None` if they already do.
pub(super) fn switch(
    settings: &ControllerSettings,
    topic: &TopicImage,
    new: &TieringSettings,
) -> Result<Option<Record>, SettingError> {
    if new.is_enabled == topic.is_tiering_enabled() {
        return Ok(None);
    }
    if topic.restoring_count() > 0 {
        let reason = format!("topic {} is being restored; change remote.storage.enable afterwards", topic.name);
        return Err(SettingError::Conflict(reason));
    }
    if new.is_enabled {
        check_allowed(settings, &topic.name)?;
    } else if !new.deletes_on_disable {
        let reason = "It is invalid to disable remote storage without deleting remote data. If you want to keep the \
                      remote data and turn to read only, please set \
                      `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote storage \
                      and delete all remote data, please set \
                      `remote.storage.enable=false,remote.log.delete.on.disable=true`.";
        return Err(SettingError::Conflict(reason.to_owned()));
    }
    let topic_id = Bytes::copy_from_slice(topic.id.0.as_bytes());
    Ok(Some(TieredTopicRecord { topic_id, is_enabled: new.is_enabled }.into()))
}
