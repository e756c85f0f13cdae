// SPDX-License-Identifier: Apache-2.0
//! Handles the commands of administrators for mirrors (docs/protocol/mirrors.md). Repeating a command does no harm.
//!
//! Only a promotion or a failover makes copied records writable. Deleting a mirror or narrowing its patterns does not, so
//! that a prune by GitOps is never a failover.

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_model::{MAX_MIRRORS, MirrorId, MirrorSpec, check_mirror_name};
use thiserror::Error;

use super::capacity::Headroom;
use super::mirror_states::{self, FULL_BATCH_BYTES};
use super::{CommandProgress, ControllerSettings, Decision, PlantedBug};
use crate::records::RemoveMirrorRecord;
use crate::{Image, MirrorCheck, MirrorEnd, MirrorImage, MirrorState, MirroredTopic, Record, TopicImage, is_compacted};

/// Maximum length of the encrypted credentials. All root certificates of a system take about 220 KB.
const MAX_CREDENTIAL_BYTES: usize = 384 << 10;

/// Changes a mirror or its topics. It has to be repeated as long as the reply is [`CommandProgress::Incomplete`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterMirror {
    /// The mirror's name; not validated yet.
    pub name: String,
    /// If given, the command is rejected for a mirror with another id.
    pub expected_id: Option<MirrorId>,
    /// Only validate the request.
    pub validate_only: bool,
    pub change: MirrorChange,
}

/// A change of a mirror. An empty list of topics stands for all read-only topics of the mirror, and of deleted mirrors with
/// its name. If the change is not possible for one of the topics, none of them changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorChange {
    /// Creates the mirror.
    Create {
        /// A new random id.
        id: MirrorId,
        spec: MirrorSpec,
        /// The encrypted credentials, which may be empty.
        credentials: Bytes,
    },
    /// Replaces the settings.
    Update {
        spec: MirrorSpec,
        /// `None` keeps the stored credentials, which is possible only for the same source.
        credentials: Option<Bytes>,
    },
    /// Pauses or resumes the mirror. A pause also clears [`MirroredTopic::may_miss_deletions`].
    SetPaused(bool),
    /// Deletes the mirror. Its topics stay read-only until a failover, or until another mirror continues them.
    Delete,
    /// Makes topics writable once they have all records of the source.
    Promote { topics: Vec<String> },
    /// Withdraws promotions that have not ended yet.
    CancelPromotion { topics: Vec<String> },
    /// Makes topics writable at once.
    Failover {
        topics: Vec<String>,
        /// Whether compacted topics may be ended although they may lack whole keys.
        is_forced: bool,
    },
}

/// Why a mirror was not changed. The text is the whole message.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AlterMirrorError {
    /// The mirror does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Another mirror has the name.
    #[error("{0}")]
    Exists(String),
    /// The request is invalid in itself.
    #[error("{0}")]
    Invalid(String),
    /// The state of the mirror, of a topic or of the cluster does not allow the change.
    #[error("{0}")]
    Rejected(String),
}

type Outcome = Result<Decision<CommandProgress>, AlterMirrorError>;

/// A topic with its state of mirroring.
type Selected<'a> = (&'a TopicImage, &'a MirroredTopic);

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterMirror,
) -> Decision<Result<CommandProgress, AlterMirrorError>> {
    match (Request { image, settings, command }).decide() {
        Ok(_) if command.validate_only => Decision { records: Vec::new(), reply: Ok(CommandProgress::Complete) },
        Ok(decision) => decision.map(Ok),
        Err(error) => Decision { records: Vec::new(), reply: Err(error) },
    }
}

struct Request<'a> {
    image: &'a Image,
    settings: &'a ControllerSettings,
    command: &'a AlterMirror,
}

impl<'a> Request<'a> {
    fn decide(&self) -> Outcome {
        let AlterMirror { name, expected_id, change, .. } = self.command;
        check_mirror_name(name).map_err(|error| AlterMirrorError::Invalid(error.to_string()))?;
        if self.image.is_restoring() {
            return rejected("the cluster is being restored; wait until that restore has ended".to_owned());
        }
        if let Some((mirror, expected)) = self.image.mirror(name).zip(*expected_id)
            && mirror.id != expected
        {
            return rejected(format!(
                "mirror {name} has the id {}, and not {expected}; check whether the command is meant for this mirror",
                mirror.id
            ));
        }
        match change {
            MirrorChange::Create { id, spec, credentials } => self.create(*id, spec, credentials),
            MirrorChange::Update { spec, credentials } => self.update(spec, credentials.as_ref()),
            MirrorChange::SetPaused(is_paused) => {
                self.update(&MirrorSpec { is_paused: *is_paused, ..self.mirror()?.spec.clone() }, None)
            }
            MirrorChange::Delete => self.delete(),
            MirrorChange::Promote { topics } => self.promote(&self.select(topics)?),
            MirrorChange::CancelPromotion { topics } => cancel_promotion(&self.select(topics)?),
            MirrorChange::Failover { topics, is_forced } => self.fail_over(&self.select(topics)?, *is_forced),
        }
    }

    fn mirror(&self) -> Result<&'a MirrorImage, AlterMirrorError> {
        let name = &self.command.name;
        let missing = || format!("mirror {name} does not exist; `odradek mirror list` shows the mirrors");
        self.image.mirror(name).map(AsRef::as_ref).ok_or_else(|| AlterMirrorError::NotFound(missing()))
    }

    fn create(&self, id: MirrorId, spec: &MirrorSpec, credentials: &Bytes) -> Outcome {
        let name = self.command.name.clone();
        match self.image.mirror(&name) {
            Some(existing) if existing.id == id => return Ok(first_batch([])),
            Some(_) => {
                return Err(AlterMirrorError::Exists(format!("mirror {name} already exists; choose another name")));
            }
            None => {}
        }
        if self.image.mirror_by_id(id).is_some() || self.image.mirrored_topics().any(|(_, old)| old.mirror_id == id) {
            return Err(AlterMirrorError::Invalid(format!("the mirror id {id} was used before; choose a random one")));
        }
        if self.image.mirrors().count() >= MAX_MIRRORS {
            return rejected(format!(
                "a cluster has at most {MAX_MIRRORS} mirrors; delete one that is no longer needed"
            ));
        }
        let (spec, credentials) = (spec.clone(), credentials.clone());
        let new = MirrorImage {
            id,
            name,
            spec,
            credentials,
            source_cluster_id: None,
            sync_point_ms: None,
            revision: 1,
            deleted_after_end: [].into(),
        };
        Ok(first_batch([self.checked_records(&new)?]))
    }

    fn update(&self, spec: &MirrorSpec, credentials: Option<&Bytes>) -> Outcome {
        let old = self.mirror()?;
        if spec.source != old.spec.source && credentials.is_none() {
            let reason =
                format!("the source of mirror {} changes, so its credentials have to be given again", old.name);
            return Err(AlterMirrorError::Invalid(reason));
        }
        let credentials = credentials.unwrap_or(&old.credentials).clone();
        if *spec == old.spec && credentials == old.credentials {
            return Ok(first_batch([]));
        }
        let new = MirrorImage { spec: spec.clone(), credentials, revision: old.revision + 1, ..old.clone() };
        let last = self.checked_records(&new)?;
        let is_dropped = |(topic, mirrored): &Selected<'_>| {
            let needs_reuse = mirrored.state == MirrorState::Checking(MirrorCheck::Reuse);
            !spec.topics.matches_topic(&topic.name)
                || (needs_reuse && !spec.reuse.iter().any(|name| name == topic.name.as_str()))
        };
        let is_being_paused = spec.is_paused && !old.spec.is_paused;
        let changes = self.topics_of(old).filter_map(|(topic, mirrored)| {
            if is_waiting(mirrored.state) && is_dropped(&(topic, mirrored)) {
                return Some(release((topic, mirrored)));
            }
            let dismissed = || MirroredTopic { may_miss_deletions: BTreeSet::new(), ..mirrored.clone() };
            (is_being_paused && !mirrored.may_miss_deletions.is_empty()).then(|| vec![dismissed().record(topic.id)])
        });
        Ok(first_batch(changes.chain([last])))
    }

    /// The records that store valid settings, if the metadata has the capacity for them.
    fn checked_records(&self, mirror: &MirrorImage) -> Result<Vec<Record>, AlterMirrorError> {
        let invalid = |reason: String| AlterMirrorError::Invalid(format!("mirror {}: {reason}", mirror.name));
        mirror.spec.validate().map_err(|error| invalid(error.to_string()))?;
        if mirror.credentials.len() > MAX_CREDENTIAL_BYTES {
            let reason = format!("the credentials exceed {MAX_CREDENTIAL_BYTES} bytes; leave out unused certificates");
            return Err(invalid(reason));
        }
        let records = vec![mirror.record()];
        let taken = Headroom::new(self.image, self.settings).take_with_reserve(&records);
        taken.map_err(|error| AlterMirrorError::Rejected(error.to_string()))?;
        Ok(records)
    }

    fn delete(&self) -> Outcome {
        let mirror = self.mirror()?;
        let changes = self.topics_of(mirror).map(|(topic, old)| {
            if self.settings.planted.has(PlantedBug::DeletedMirrorEndsTopics) && old.state.is_copied() {
                mirror_states::end(self.settings, topic, old, MirrorEnd::FailedOver, Vec::new())
            } else {
                release((topic, old))
            }
        });
        let removal = RemoveMirrorRecord { id: Bytes::copy_from_slice(mirror.id.0.as_bytes()) };
        Ok(first_batch(changes.chain([vec![removal.into()]])))
    }

    fn topics_of(&self, mirror: &'a MirrorImage) -> impl Iterator<Item = Selected<'a>> + use<'a> {
        let topics = self.image.mirrored_topics().filter(move |(_, mirrored)| mirrored.mirror_id == mirror.id);
        topics.map(|(topic, mirrored)| (topic.as_ref(), mirrored))
    }

    /// The named topics, each of them once, or else all read-only topics of the mirror's name.
    fn select(&self, names: &[String]) -> Result<Vec<Selected<'a>>, AlterMirrorError> {
        let (image, mirror_name) = (self.image, &self.command.name);
        // Without a mirror, the expected id tells several deleted mirrors of this name apart.
        let only_id = self.command.expected_id.filter(|_| image.mirror(mirror_name).is_none());
        let belongs = |(_, mirrored): &Selected<'_>| {
            mirrored.mirror_name == *mirror_name && only_id.is_none_or(|id| id == mirrored.mirror_id)
        };
        let all = || image.mirrored_topics().map(|(topic, mirrored)| (topic.as_ref(), mirrored)).filter(belongs);
        if all().next().is_none() {
            self.mirror()?;
        }
        if names.is_empty() {
            return Ok(all().filter(|(topic, _)| topic.is_mirrored()).collect());
        }
        let find = |name: &String| {
            let found = image.topic(name).and_then(|topic| Some((topic.as_ref(), topic.mirror.as_deref()?)));
            found.filter(belongs).ok_or_else(|| {
                AlterMirrorError::Rejected(format!(
                    "mirror {mirror_name} has no topic {name:.249}; `odradek mirror describe {mirror_name}` lists its topics"
                ))
            })
        };
        names.iter().collect::<BTreeSet<_>>().into_iter().map(find).collect()
    }

    fn promote(&self, selected: &[Selected<'_>]) -> Outcome {
        let name = &self.command.name;
        let mirror = self.image.mirror(name);
        for (topic, old) in selected {
            let reason = match (old.state, mirror.filter(|mirror| mirror.id == old.mirror_id)) {
                (MirrorState::Promoting | MirrorState::Ended(_), _) => continue,
                (MirrorState::Refused, _) => "the mirror has refused it, so it is no copy of the source's topic",
                (_, None) => "its mirror was deleted; let a new mirror continue it, or fail it over",
                (_, Some(mirror)) if mirror.spec.is_paused => "the mirror is paused; resume the mirror first",
                (_, Some(mirror)) if !mirror.spec.topics.matches_topic(&topic.name) => {
                    "the mirror's patterns no longer match it; include it again, or fail it over"
                }
                (MirrorState::Checking(_), _) => "it has not passed its check yet; wait for that, or fail it over",
                (MirrorState::Copying | MirrorState::Mirroring, _) => continue,
            };
            return rejected(format!("topic {} of mirror {name} cannot be promoted: {reason}", topic.name));
        }
        let due = selected.iter().filter(|(_, old)| matches!(old.state, MirrorState::Copying | MirrorState::Mirroring));
        Ok(first_batch(due.map(|(topic, old)| {
            // A topic that has caught up is complete as of the start of its copy. A failover has to know that.
            let synced_ms = old.synced_ms.or((old.state == MirrorState::Mirroring).then_some(old.started_ms));
            vec![MirroredTopic { state: MirrorState::Promoting, synced_ms, ..(*old).clone() }.record(topic.id)]
        })))
    }

    fn fail_over(&self, selected: &[Selected<'_>], is_forced: bool) -> Outcome {
        let is_compacted = |topic: &TopicImage| is_compacted(topic, &self.settings.topic_defaults);
        let may_lack_keys = |(topic, old): &&Selected<'_>| {
            let has_caught_up = match old.state {
                MirrorState::Copying | MirrorState::Checking(MirrorCheck::Restored) => false,
                MirrorState::Promoting => old.synced_ms.is_some(),
                _ => true,
            };
            !has_caught_up && is_compacted(topic)
        };
        if !is_forced && let Some((topic, _)) = selected.iter().find(may_lack_keys) {
            return rejected(format!(
                "the compacted topic {} has not caught up with its source, so it may lack whole keys; wait for it, name \
                 only the other topics, or accept the loss with --force",
                topic.name
            ));
        }
        // The schema registry keeps its ids in a compacted topic, and skips the ids that a failover may have lost when it
        // sees the producer ids jump. The jump is in the same batch as the topic's end, so it cannot be missed.
        let jumps = !self.settings.planted.has(PlantedBug::FailoverKeepsProducerIds);
        let mut jump = jumps.then(|| self.image.skip_lost_producer_ids());
        let changes = selected.iter().filter(|(topic, _)| topic.is_mirrored()).map(|(topic, old)| {
            // A topic of a deleted namesake counts as ended by this mirror, which could otherwise take it back for `reuse`.
            let mirror = self.image.mirror(&self.command.name);
            let (mirror_id, revision) = mirror.map_or((old.mirror_id, old.revision), |new| (new.id, new.revision));
            let old = &MirroredTopic { mirror_id, revision, ..(*old).clone() };
            if old.state.is_first_check() {
                return mirror_states::refuse(topic, old);
            }
            let mut records = Vec::from_iter(jump.take_if(|_| is_compacted(topic)));
            records.extend(mirror_states::end(self.settings, topic, old, MirrorEnd::FailedOver, Vec::new()));
            records
        });
        Ok(first_batch(changes))
    }
}

fn cancel_promotion(selected: &[Selected<'_>]) -> Outcome {
    if let Some((topic, _)) = selected.iter().find(|(_, old)| matches!(old.state, MirrorState::Ended(_))) {
        return rejected(format!("topic {} is already writable, and that cannot be undone", topic.name));
    }
    let promoting = selected.iter().filter(|(_, old)| old.state == MirrorState::Promoting);
    Ok(first_batch(promoting.map(|(topic, old)| mirror_states::change_state(topic, old, MirrorState::Copying))))
}

/// Whether a topic in this state waits for a decision that only its mirror can make.
fn is_waiting(state: MirrorState) -> bool {
    state.is_first_check() || state == MirrorState::Promoting
}

/// The records for a topic that its mirror no longer copies, so that it does not wait for the mirror for ever.
fn release((topic, old): Selected<'_>) -> Vec<Record> {
    match old.state {
        state if !is_waiting(state) => Vec::new(),
        MirrorState::Promoting => mirror_states::change_state(topic, old, MirrorState::Copying),
        _ => mirror_states::refuse(topic, old),
    }
}

/// Takes whole changes until the batch is full. A change that has to wait for all others comes last.
fn first_batch(changes: impl IntoIterator<Item = Vec<Record>>) -> Decision<CommandProgress> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for change in changes {
        if bytes >= FULL_BATCH_BYTES {
            return Decision { records, reply: CommandProgress::Incomplete };
        }
        bytes += change.iter().map(Record::encoded_len).sum::<usize>();
        records.extend(change);
    }
    Decision { records, reply: CommandProgress::Complete }
}

fn rejected(reason: String) -> Outcome {
    Err(AlterMirrorError::Rejected(reason))
}
