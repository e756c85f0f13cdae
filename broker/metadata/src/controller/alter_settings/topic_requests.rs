// SPDX-License-Identifier: Apache-2.0
//! The requests with which a person restores or purges a deleted topic.
//!
//! They arrive as settings for all brokers, so they are forwarded and authorized like those, and Kafka's tools can send
//! them. They are never stored as settings.

use odradek_model::{Account, PURGE_TOPIC, RESTORE_TOPIC, TopicId, TopicName};
use uuid::Uuid;

use super::AlterSettingsError::InvalidChange;
use super::{AlterSettings, AlterSettingsError, AlterSettingsReply, SettingOperation, SettingsResource};
use crate::controller::capacity::Headroom;
use crate::controller::{ControllerSettings, Decision, kept_topics};
use crate::{BrokerSettingsScope, DeletedTieredTopic, Image, Record, RestoreStage, TopicRestore};

/// Returns `None` unless the command consists of exactly one such request.
pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    command: &AlterSettings,
) -> Option<Decision<AlterSettingsReply>> {
    let [only] = command.resources.as_slice() else { return None };
    let [(name, SettingOperation::Set(Some(value)))] = only.changes.as_slice() else { return None };
    if only.replace_all || only.resource != SettingsResource::Broker(BrokerSettingsScope::AllBrokers) {
        return None;
    }
    let outcome = match name.as_str() {
        RESTORE_TOPIC => restore(image, settings, account, value),
        PURGE_TOPIC => purge(image, value.trim()),
        _ => return None,
    };
    let (records, outcome) = match outcome {
        Ok(records) if !command.validate_only => (records, Ok(())),
        other => (Vec::new(), other.map(drop)),
    };
    Some(Decision { records, reply: vec![(only.resource.clone(), outcome)] })
}

fn restore(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    value: &str,
) -> Result<Vec<Record>, AlterSettingsError> {
    // A fifth word is enough to reject the value.
    let words: Vec<&str> = value.split_whitespace().take(5).collect();
    let (topic, name, id, accepts_loss) = match words[..] {
        [topic, name, id] => (topic, name, id, false),
        [topic, name, id, "accept-loss"] => (topic, name, id, true),
        _ => return Err(InvalidChange(format!("{RESTORE_TOPIC} must be `TOPIC NEW_NAME NEW_ID [accept-loss]`"))),
    };
    let id = parse_id(id)?;
    match image.topic_restore() {
        Some(latest) if latest.id == id => {
            let is_repeated = (latest.name.as_str(), latest.accepts_loss) == (name, accepts_loss)
                && find_deleted(image, topic)?.iter().any(|(found, _)| *found == latest.deleted);
            let reason = format!("the topic id {} belongs to an earlier restore; choose a random one", id.0.simple());
            return if is_repeated { Ok(Vec::new()) } else { Err(InvalidChange(reason)) };
        }
        Some(TopicRestore { stage: RestoreStage::Copying | RestoreStage::Downloading, name, .. }) => {
            return Err(InvalidChange(format!("topic {name} is being restored; wait until that restore has ended")));
        }
        _ => {}
    }
    let (deleted, _, kept) = find_deleted(image, topic)?
        .into_iter()
        .filter_map(|(id, found)| Some((id, found.deleted_ms, found.kept.as_ref()?)))
        .max_by_key(|(_, deleted_ms, _)| *deleted_ms)
        .ok_or_else(|| not_kept(topic))?;
    let name = TopicName::new(name).map_err(|error| InvalidChange(error.to_string()))?;
    let restore = TopicRestore {
        stage: RestoreStage::Copying,
        deleted,
        id,
        name,
        accepts_loss,
        messages: Vec::new(),
        ends: Vec::new(),
    };
    // The topic is created only after its objects are copied, but an obstacle should show before that work.
    let trial = kept_topics::new_topic_records(image, settings, &restore, &kept.states, 0).map_err(InvalidChange)?;
    // The client's allowance applies, so that an administrator can still help an owner whose allowance is full.
    Headroom::new(image, settings).for_account(account).take_for_topics(&trial)?;
    Ok(vec![restore.record()])
}

/// Succeeds for a topic that is released already, so that a client can retry. The records fit into one batch, since even
/// metadata that is full of kept topics needs less than 6 MB of them.
fn purge(image: &Image, topic: &str) -> Result<Vec<Record>, AlterSettingsError> {
    let found = find_deleted(image, topic)?;
    if found.is_empty() {
        return Err(not_kept(topic));
    }
    let mut records = Vec::new();
    for (id, deleted) in found.into_iter().filter(|(_, deleted)| deleted.kept.is_some()) {
        if let Some(restore) = image.topic_restore_in(RestoreStage::Copying)
            && restore.deleted == id
        {
            // Failing the restore would delete all objects under its new id, and only the bucket manager can check that
            // these are copies.
            return Err(InvalidChange(format!(
                "the deleted topic {} is being restored as {}; purge it after that restore has ended",
                deleted.name, restore.name
            )));
        }
        records.push(kept_topics::release_record(id, deleted));
    }
    Ok(records)
}

/// The deleted topics with a name, or the one with the id after `id:`.
fn find_deleted<'a>(
    image: &'a Image,
    topic: &str,
) -> Result<Vec<(TopicId, &'a DeletedTieredTopic)>, AlterSettingsError> {
    let wanted = topic.strip_prefix("id:").map(parse_id).transpose()?;
    Ok(image
        .deleted_tiered_topics()
        .filter(|(id, found)| Some(*id) == wanted || found.name.as_str() == topic)
        .collect())
}

fn parse_id(text: &str) -> Result<TopicId, AlterSettingsError> {
    let id = Uuid::try_parse(text).ok().filter(|_| text.len() == 32).map(TopicId);
    id.ok_or_else(|| InvalidChange(format!("the topic id \"{text:.100}\" must consist of 32 hexadecimal digits")))
}

fn not_kept(topic: &str) -> AlterSettingsError {
    InvalidChange(format!(
        "no deleted topic \"{topic:.249}\" is kept; `odradek topic list --deleted` shows the kept ones"
    ))
}
