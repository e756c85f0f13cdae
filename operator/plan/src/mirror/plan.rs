// SPDX-License-Identifier: Apache-2.0
//! Decides which changes an existing mirror needs, by the brokers' description of it. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use odradek_crds::Mirror;
use odradek_crds::mirror::SentCredentials;
use odradek_model::{MirrorId, MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication};
use odradek_security::mirror_request::MirrorAction;
use odradek_wire::Text;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription as Topic};

use super::validate::HashedCredentials;
use crate::failure::ValidationError;

/// The brokers may still report missing credentials just after an update, so the operator waits this long before the next one.
const RESEND_SECONDS: i64 = 60;

fn has_id(present: &MirrorDescription, id: &str) -> bool {
    MirrorId(present.id).to_string() == id
}

/// The brokers list the topics in the order of their names.
fn find<'a>(present: &'a MirrorDescription, name: &str) -> Option<&'a Topic> {
    let position = present.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()?;
    present.topics.get(position)
}

/// The failover that is still due. It leaves out unknown topics, so that one mistyped name does not delay the others.
pub(super) fn failover(mirror: &Mirror, present: &MirrorDescription) -> Option<MirrorAction> {
    let wanted = mirror.spec.failover.as_ref().filter(|wanted| has_id(present, &wanted.mirror_id))?;
    let is_forced = wanted.force.unwrap_or_default();
    let Some(names) = &wanted.topics else {
        let all = MirrorAction::Failover { topics: Vec::new(), is_forced };
        return present.topics.iter().any(Topic::is_read_only).then_some(all);
    };
    let topics: Vec<_> =
        names.iter().filter(|name| find(present, name).is_some_and(Topic::is_read_only)).cloned().collect();
    // An empty list would stand for all topics.
    (!topics.is_empty()).then_some(MirrorAction::Failover { topics, is_forced })
}

/// The promotion that is still due. The brokers promote all of its topics or none, and give the reason. It waits for topics that
/// are being checked.
pub(super) fn promotion(mirror: &Mirror, present: &MirrorDescription) -> Option<MirrorAction> {
    let wanted = mirror.spec.promote.as_ref().filter(|wanted| has_id(present, &wanted.mirror_id))?;
    let states: Vec<Option<&str>> = match &wanted.topics {
        Some(names) => names.iter().map(|name| find(present, name).map(|topic| topic.state.as_str())).collect(),
        None => present.topics.iter().filter(|of| of.is_read_only()).map(|of| Some(of.state.as_str())).collect(),
    };
    let is_done = |state: Option<&str>| matches!(state, Some(Topic::PROMOTING | Topic::PROMOTED | Topic::FAILED_OVER));
    let is_due = !states.iter().copied().all(is_done) && !states.contains(&Some(Topic::CHECKING));
    is_due.then(|| MirrorAction::Promote { topics: wanted.topics.clone().unwrap_or_default() })
}

/// The fields, and the topics of a failover, that have no effect on this mirror.
pub(super) fn ignored(mirror: &Mirror, present: &MirrorDescription) -> Vec<ValidationError> {
    let (spec, id) = (&mirror.spec, MirrorId(present.id));
    let ids = [
        ("failover", spec.failover.as_ref().map(|of| &of.mirror_id)),
        ("promote", spec.promote.as_ref().map(|of| &of.mirror_id)),
        ("reuse", spec.reuse.as_ref().map(|of| &of.mirror_id)),
    ];
    let stale = ids.into_iter().filter_map(|(field, given)| {
        let given = given.filter(|given| !has_id(present, given))?;
        let message = format!(
            "spec.{field} has no effect, since it is for the mirror with the id {given}; remove the field, or, if it is meant \
             for this mirror, change its mirrorId to {id}"
        );
        Some(ValidationError { reason: "StaleMirrorId", message })
    });
    let current = spec.failover.iter().filter(|failover| has_id(present, &failover.mirror_id));
    let unknown = current.flat_map(|of| of.topics.iter().flatten()).find(|name| find(present, name).is_none());
    let unknown = unknown.map(|name| ValidationError {
        reason: "UnknownTopic",
        message: format!("the mirror has no topic {name}; correct spec.failover.topics"),
    });
    unknown.into_iter().chain(stale).collect()
}

/// What the status knows about the credentials of this mirror. The brokers cannot be asked, since they never return credentials.
/// A lost status costs one more update, and decides nothing else.
pub(super) fn sent_credentials(mirror: &Mirror, present: &MirrorDescription) -> Option<SentCredentials> {
    let status = mirror.status.as_ref()?;
    status.credentials.clone().filter(|_| status.mirror_id.as_ref().is_some_and(|id| has_id(present, id)))
}

/// The update that is due. Without `credentials`, the mirror keeps its source, since another one would need them.
pub(super) fn update(
    mut spec: MirrorSpec,
    credentials: Option<&HashedCredentials>,
    sent: Option<&SentCredentials>,
    present: &MirrorDescription,
    now: &Time,
) -> Option<MirrorAction> {
    let stored = stored_spec(present);
    if credentials.is_none() {
        spec.source.clone_from(&stored.source);
    }
    let of_topics = present.topics.iter().flat_map(|topic| &topic.problems);
    let are_lost = present.problems.iter().chain(of_topics).any(|of| &*of.reason == MirrorProblem::CREDENTIALS_NEEDED);
    let are_due = |credentials: &&HashedCredentials| {
        sent.is_none_or(|sent| {
            let is_recent = (0..RESEND_SECONDS).contains(&(now.0.as_second() - sent.sent_at.0.as_second()));
            sent.hash != credentials.hash || spec.source != stored.source || (are_lost && !is_recent)
        })
    };
    let credentials = credentials.filter(are_due).map(|credentials| credentials.values.clone());
    (credentials.is_some() || spec != stored).then_some(MirrorAction::Update { spec, credentials })
}

fn stored_spec(present: &MirrorDescription) -> MirrorSpec {
    let owned = |texts: &[Text]| texts.iter().map(|text| text.as_str().to_owned()).collect();
    MirrorSpec {
        source: MirrorSource {
            bootstrap: owned(&present.bootstrap),
            tls: present.tls,
            authentication: SourceAuthentication::from_name(&present.authentication).unwrap_or_default(),
        },
        topics: NamePatterns { include: owned(&present.topics_include), exclude: owned(&present.topics_exclude) },
        groups: NamePatterns { include: owned(&present.groups_include), exclude: owned(&present.groups_exclude) },
        bytes_per_second: u64::try_from(present.bytes_per_second).ok(),
        is_paused: present.is_paused,
        reuse: owned(&present.reuse),
    }
}
