// SPDX-License-Identifier: Apache-2.0
//! The requests with which a person restores a topic, or purges a deleted one.
//!
//! They arrive as settings for all brokers, so they are forwarded and authorized like those, and Kafka's tools can send
//! them. They are never stored as settings.

use odradek_model::{Account, BucketState, PURGE_TOPIC, RESTORE_TOPIC, Timestamp, TopicId, TopicName};
use uuid::Uuid;

use super::AlterSettingsError::InvalidChange;
use super::{AlterSettings, AlterSettingsError, AlterSettingsReply, SettingOperation, SettingsResource};
use crate::controller::capacity::Headroom;
use crate::controller::{ControllerSettings, Decision, kept_topics};
use crate::{
    BrokerSettingsScope, DeletedTieredTopic, Image, OriginalTopic, PastMoment, Record, RestoreClient, RestoreStage,
    TopicRestore,
};

/// The word that a broker appends to the restore request of a [tenant](RestoreClient::is_tenant). It only takes permissions away,
/// so a client gains nothing by sending it.
pub const TENANT_OPTION: &str = "tenant";
/// An error lists no more deleted topics than a person will read.
const MAX_LISTED_TOPICS: usize = 10;

/// The words of a restore request.
struct RestoreRequest<'a> {
    topic: &'a str,
    name: TopicName,
    id: TopicId,
    accepts_loss: bool,
    at_ms: Option<Timestamp>,
    is_tenant: bool,
}

impl<'a> RestoreRequest<'a> {
    fn parse(value: &'a str) -> Result<Self, AlterSettingsError> {
        let malformed = || {
            InvalidChange(format!("{RESTORE_TOPIC} must be `TOPIC NEW_NAME NEW_ID [accept-loss] [at:MILLISECONDS]`"))
        };
        let mut words = value.split_whitespace();
        let mut next = || words.next().ok_or_else(malformed);
        let (topic, name, id) = (next()?, parse_name(next()?)?, parse_id(next()?)?);
        let mut request = Self { topic, name, id, accepts_loss: false, at_ms: None, is_tenant: false };
        for word in words {
            match word.strip_prefix("at:") {
                Some(time) if request.at_ms.is_none() => request.at_ms = Some(time.parse().map_err(|_| malformed())?),
                None if word == "accept-loss" && !request.accepts_loss => request.accepts_loss = true,
                None if word == TENANT_OPTION && !request.is_tenant => request.is_tenant = true,
                _ => return Err(malformed()),
            }
        }
        Ok(request)
    }
}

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
    let RestoreRequest { topic, name, id, accepts_loss, at_ms, is_tenant } = RestoreRequest::parse(value)?;
    match image.topic_restore() {
        Some(latest) if latest.id == id => {
            let has_same_source = match &latest.moment {
                Some(moment) => (moment.topic.as_str(), Some(moment.at_ms)) == (topic, at_ms),
                None => {
                    at_ms.is_none() && find_deleted(image, topic)?.iter().any(|(found, _)| *found == latest.deleted)
                }
            };
            let is_repeated = has_same_source && (&latest.name, latest.accepts_loss) == (&name, accepts_loss);
            let reason = format!("the topic id {} belongs to an earlier restore; choose a random one", id.0.simple());
            return if is_repeated { Ok(Vec::new()) } else { Err(InvalidChange(reason)) };
        }
        Some(TopicRestore { stage: RestoreStage::Copying | RestoreStage::Downloading, name, .. }) => {
            return Err(InvalidChange(format!("topic {name} is being restored; wait until that restore has ended")));
        }
        _ => {}
    }
    let mut restore = TopicRestore {
        stage: RestoreStage::Copying,
        deleted: TopicId::ZERO,
        id,
        name,
        accepts_loss,
        messages: Vec::new(),
        ends: Vec::new(),
        client: RestoreClient { account: account.clone(), is_tenant },
        moment: at_ms.map(|at_ms| past_moment(image, topic, at_ms)).transpose()?,
        created_ms: 0,
        lifted_retention: None,
    };
    if restore.moment.is_some() {
        // Only the bucket manager can read the snapshot, so the other checks follow when it has chosen one.
        kept_topics::check_allowed(image, &restore).map_err(InvalidChange)?;
        return Ok(vec![restore.record()]);
    }
    let original = only_kept_topic(image, topic, &restore.client)?;
    restore.deleted = original.id;
    // The topic is created only after its objects are copied, but an obstacle should show before that work.
    let trial = kept_topics::new_topic_records(image, settings, &restore, &original, &original.content.states, 0)
        .map_err(InvalidChange)?;
    // The client's allowance applies, so that an administrator can still help an owner whose allowance is full.
    Headroom::new(image, settings).for_account(account).take_for_topics(&trial)?;
    Ok(vec![restore.record()])
}

fn past_moment(image: &Image, topic: &str, at_ms: Timestamp) -> Result<PastMoment, AlterSettingsError> {
    if topic.starts_with("id:") {
        return Err(InvalidChange(
            "a name stands for one topic at any time, so specify the name instead of an id".into(),
        ));
    }
    let topic = parse_name(topic)?;
    if kept_topics::is_reserved(&topic) {
        return Err(InvalidChange(format!("{topic} is an internal topic; restore the whole cluster instead")));
    }
    // Without any state in the bucket, no bucket manager may be running that would end the restore.
    if !image.uses_tiering() {
        return Err(InvalidChange(format!("topic {topic} cannot be restored, since the cluster has no backup")));
    }
    Ok(PastMoment { topic, at_ms, snapshot: None, recovery_point_ms: 0 })
}

/// The kept topic that a name or an id stands for, among the topics that the client may restore.
fn only_kept_topic(image: &Image, topic: &str, client: &RestoreClient) -> Result<OriginalTopic, AlterSettingsError> {
    let found = find_deleted(image, topic)?.into_iter();
    let mut kept: Vec<_> =
        found.filter_map(|(id, deleted)| Some((deleted.deleted_ms, OriginalTopic::kept(image, id)?))).collect();
    if kept.is_empty() {
        return Err(not_kept(topic));
    }
    kept.retain(|(_, original)| client.may_restore(image, original.id, &original.account));
    if kept.len() <= 1 {
        let reason =
            format!("the deleted topic {topic} belonged to another account; ask an administrator to restore it");
        return kept.pop().map(|(_, original)| original).ok_or(InvalidChange(reason));
    }
    kept.sort_by_key(|(deleted_ms, _)| *deleted_ms);
    let listed = kept.iter().take(MAX_LISTED_TOPICS).map(|(deleted_ms, original)| {
        let bytes = original.content.states.iter().map(BucketState::remote_bytes).fold(0, u64::saturating_add);
        format!("{} (deleted at {deleted_ms} ms since 1970, {bytes} bytes)", original.id.0.simple())
    });
    Err(InvalidChange(format!(
        "{} deleted topics are named {topic}; choose one with --id, or with `id:` in the request: {}",
        kept.len(),
        listed.collect::<Vec<_>>().join(", ")
    )))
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

fn parse_name(text: &str) -> Result<TopicName, AlterSettingsError> {
    TopicName::new(text).map_err(|error| InvalidChange(error.to_string()))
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
