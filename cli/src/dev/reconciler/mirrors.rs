// SPDX-License-Identifier: Apache-2.0
//! Applies a Mirror of the files with the operator's code.
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::Mirror;
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::mirror::status::{self, MirrorOutcome};
use odradek_plan::mirror::validate::HashedCredentials;

use super::desired::{Managed, Progress};
use crate::dev::files::print;

/// How long a ready Mirror may have no topic before the start goes on. The brokers create topics directly after listing them.
const TOPICS_WAIT_SECONDS: i64 = 3;

/// A Mirror is done once it is ready and has its topics, so that no application or schema registry creates them first. A problem
/// with the source is printed once, and is then left to the brokers, which keep retrying.
pub(super) async fn reconcile(managed: &mut Managed<Mirror, HashedCredentials>, kafka: &WireKafka) {
    let (now, mut changes) = (Time(Timestamp::now()), Vec::new());
    let credentials = Ok(managed.valid.clone());
    let outcome =
        odradek_plan::mirror::reconcile::reconcile(&managed.resource, credentials, &now, kafka, &mut changes).await;
    for change in &changes {
        print(&change.note);
    }
    let status = status::status(&managed.resource, &outcome, &now);
    let condition = |type_: &str| status.conditions.iter().find(|condition| condition.type_ == type_);
    let holds = |type_: &str| condition(type_).is_some_and(|condition| condition.status == "True");
    let has_problem = matches!(&outcome, MirrorOutcome::Applied(state)
        if state.description.problems.iter().any(|problem| !problem.is_warning()));
    let awaits_topics = matches!(&outcome, MirrorOutcome::Applied(state) if state.description.topics.is_empty())
        && condition("Ready")
            .is_some_and(|ready| now.0.as_second() - ready.last_transition_time.0.as_second() < TOPICS_WAIT_SECONDS);
    // Directly after a change, the description still has the problems of the former settings.
    managed.progress = if !changes.is_empty() || (holds("Ready") && awaits_topics) {
        Progress::Pending
    } else if holds("Ready") {
        Progress::Done
    } else if holds("Stalled") || has_problem {
        print(&format!("{}: {}", managed.source, condition("Ready").map_or("", |ready| &ready.message)));
        Progress::Refused
    } else {
        Progress::Pending
    };
    managed.resource.status = Some(status);
}
