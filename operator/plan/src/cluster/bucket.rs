// SPDX-License-Identifier: Apache-2.0
//! Decides which bucket the brokers get, and derives `status.bucket` and the condition `BucketReady` from what they report about it.
//! Does no I/O.
//!
//! The condition never holds up a rollout: producers work without the store, and a restart may be what repairs the access to it.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use odradek_crds::names::{ADOPT_BUCKET_ANNOTATION, RESUME_BUCKET_ANNOTATION};

use kube_core::ResourceExt;
use odradek_crds::bucket::BucketStatus;
use odradek_crds::storage::StorageType;
use odradek_crds::{Cluster, names};

use super::brokers::has_never_started;
use super::findings::{quote, without_durations};
use super::resolved::Broker;
use super::validated::Pause;
use super::{ObservedCluster, restore};
use crate::conditions::{ConditionStatus, NewCondition, new_condition};
use crate::failure::ValidationError;
use crate::kafka::{ClusterView, TieredStorageReport};

/// Type of the condition.
pub const CONDITION: &str = "BucketReady";

const CONFLICT: &str = "Conflict";
const SECRET_MISSING: &str = "SecretMissing";
const PROBING: &str = "Probing";
const STORE_ERROR: &str = "StoreError";
/// Maximum number of brokers of which a message quotes a problem.
const MAX_PROBLEMS: usize = 2;

/// The URL that the brokers have had so far, if the spec has another one or none. Claims record it, since they outlive the status.
fn former_url<'a>(cluster: &'a Cluster, observed: &'a ObservedCluster) -> Option<&'a str> {
    let wanted = cluster.spec.bucket.as_ref().map(|spec| spec.url.trim_end_matches('/'));
    let is_active = |claim: &&BTreeMap<String, String>| {
        claim.get(names::BROKER_STATE_ANNOTATION).is_none_or(|state| state != "retired")
    };
    let claims = observed.volume_claims.values().map(ResourceExt::annotations).filter(is_active);
    let recorded = cluster.status.as_ref().and_then(|status| status.bucket.as_ref());
    let recorded = recorded.filter(|_| cluster.spec.storage.type_ == StorageType::Ephemeral).map(|bucket| &bucket.url);
    let mut urls = claims.filter_map(|claim| claim.get(names::BUCKET_ANNOTATION)).chain(recorded).map(String::as_str);
    urls.find(|url| Some(url.trim_end_matches('/')) != wanted)
}

/// Whether the spec asks for another URL than the running brokers have, and these have to confirm that theirs [`stays_unused`].
pub fn needs_confirmation(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    let was_used = cluster.status.as_ref().and_then(|status| status.bucket.as_ref()).is_some_and(|bucket| bucket.used);
    let may_ask = !observed.pods.is_empty() && Pause::of(cluster) == Pause::Nothing;
    may_ask && !was_used && former_url(cluster, observed).is_some()
}

/// Whether the bucket is unused, and cannot be used during a rollout. The same commit in Git may correct the URL and the
/// credentials, and the credentials reach the brokers first. During a restore, all brokers restart at once, and accept no setting.
pub fn stays_unused(view: &ClusterView) -> bool {
    let is_paused = view.tiered_storage.as_ref().is_none_or(|bucket| bucket.are_uploads_paused);
    is_unused(view) && (is_paused || restore::is_running(view))
}

/// Whether a broker runs with another bucket than `url`, or would get one with its next pod.
pub(super) fn is_changing(url: Option<&str>, observed: &ObservedCluster) -> bool {
    let templates = observed.stateful_sets.values().filter_map(|live| live.spec.as_ref()?.template.metadata.as_ref());
    let pods = observed.pods.values().map(|pod| &pod.metadata).chain(templates);
    let mut urls = pods.filter_map(|metadata| metadata.annotations.as_ref()?.get(names::BUCKET_ANNOTATION));
    urls.any(|found| Some(found.as_str()) != url.map(|url| url.trim_end_matches('/')))
}

/// Whether the answering broker knows of nothing in the bucket, and cannot write to it. Only a URL that has never worked counts as a
/// typing error.
pub fn is_unused(view: &ClusterView) -> bool {
    view.tiered_storage
        .as_ref()
        .is_none_or(|bucket| bucket.is_unused && (!bucket.probed || bucket.store_error.is_some()))
}

/// Gives the brokers the bucket of the spec, unless they may have stored something in another one. They could then not read their
/// older records, and would spread each partition over two buckets. The API server prevents such a change only as far as the
/// status knows of the use. Returns the URL that applies.
pub(super) fn assign(
    cluster: &Cluster,
    observed: &ObservedCluster,
    brokers: &mut [Broker],
    errors: &mut Vec<ValidationError>,
) -> Option<String> {
    let wanted = cluster.spec.bucket.as_ref().map(|spec| spec.url.clone());
    let is_new = brokers.iter().all(|broker| has_never_started(cluster, observed, broker.id));
    let may_change = is_new || observed.is_bucket_unused;
    let Some(url) = former_url(cluster, observed).filter(|_| !may_change) else {
        for broker in brokers {
            broker.bucket = wanted.as_ref().map(|url| url.trim_end_matches('/').to_owned());
        }
        return wanted;
    };
    let message = format!(
        "spec.bucket.url: the brokers may have stored records in {url}; set the field to that URL; a URL can change only while \
         running brokers confirm that it has never worked and nothing is paused, or if you copy all objects to \
         the new one, and remove the annotation {} from each claim before you create the Cluster again",
        names::BUCKET_ANNOTATION
    );
    errors.push(ValidationError { reason: "BucketChanged", message });
    for broker in brokers {
        broker.image = None;
    }
    Some(url.to_owned())
}

/// The value of `status.bucket` for the URL that applies. A use is never forgotten.
pub(super) fn status(
    url: &str,
    previous: Option<&BucketStatus>,
    view: Option<&ClusterView>,
    observed: &ObservedCluster,
) -> BucketStatus {
    // The answer may be about the former URL.
    let view = view.filter(|_| !is_changing(Some(url), observed));
    let previous = previous.filter(|previous| previous.url.trim_end_matches('/') == url.trim_end_matches('/'));
    let used = previous.is_some_and(|previous| previous.used) || view.is_some_and(|view| !is_unused(view));
    BucketStatus { url: previous.map_or(url, |previous| &previous.url).to_owned(), used }
}

/// The reason and the message of `Stalled`, if this state of the bucket needs a person. An error of the store may end by itself,
/// so it counts only once the backup has fallen behind. Only a conflict counts while the operator `is_busy`, since the older volumes
/// that cause it may also keep partitions offline.
pub(super) fn stall(
    ready: &NewCondition,
    backed_up: Option<&NewCondition>,
    is_busy: bool,
) -> Option<(&'static str, String)> {
    let reason = match ready.reason.as_str() {
        CONFLICT => "BucketConflict",
        _ if is_busy => return None,
        SECRET_MISSING => "BucketSecretMissing",
        STORE_ERROR if backed_up.is_some_and(|condition| condition.status == ConditionStatus::False) => "BackupFailing",
        _ => return None,
    };
    Some((reason, ready.message.clone()))
}

/// What the operator has found out about the bucket of a Cluster.
#[derive(Clone, Debug, Default)]
pub struct ObservedBucket {
    /// A Secret that the spec names, and that does not exist.
    pub missing_secret: Option<String>,
    /// Whether the brokers have responded, but give no reports because a restore runs.
    pub is_restoring: bool,
    /// Whether the spec asks for a backup.
    pub has_backup: bool,
    /// The report of each broker of the Cluster; `None` if the broker has not responded.
    pub reports: BTreeMap<i32, Option<TieredStorageReport>>,
}

impl ObservedBucket {
    /// The condition for the bucket at `url`. `previous` is the condition in the present status.
    pub fn condition(&self, url: &str, previous: Option<&Condition>) -> NewCondition {
        if let Some(name) = &self.missing_secret {
            let message = format!(
                "spec.bucket: Secret {name} does not exist; create it in the Cluster's namespace, and the brokers \
                 will read it without a restart"
            );
            return new_condition(CONDITION, false, SECRET_MISSING, message);
        }
        let quoting_store = |reason: &str, message: String| {
            let same = previous.filter(|before| stable_words(&before.message).eq(stable_words(&message)));
            new_condition(CONDITION, false, reason, same.map_or(message, |before| before.message.clone()))
        };
        if let Some(message) = self.store_error() {
            return quoting_store(STORE_ERROR, message);
        }
        if let Some(message) = self.conflict() {
            return new_condition(CONDITION, false, CONFLICT, message);
        }
        if self.responses().any(|(_, report)| report.problem_count > 0) {
            let message = format!(
                "some of the work with {url} needs attention{}; see `odradek tiered-storage status`",
                self.problems()
            );
            return quoting_store("Degraded", message);
        }
        if let Some(awaited) = self.awaited(previous.is_some_and(|before| before.status == "True")) {
            return new_condition(CONDITION, ConditionStatus::Unknown, PROBING, format!("waiting for {awaited}"));
        }
        new_condition(CONDITION, true, "Available", format!("the brokers can write, read and list objects in {url}"))
    }

    fn responses(&self) -> impl Iterator<Item = (i32, &TieredStorageReport)> {
        self.reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref()?)))
    }

    fn store_error(&self) -> Option<String> {
        let mut failing = self.responses().filter(|(_, report)| !report.store_error.is_empty());
        let (id, first) = failing.next()?;
        Some(format!(
            "the store fails for {} of {} brokers; broker {id} reports: {}; check spec.bucket, the credentials, and \
             the network between the brokers and the store",
            failing.count() + 1,
            self.reports.len(),
            quote(&first.store_error)
        ))
    }

    fn conflict(&self) -> Option<String> {
        let (_, report) = self.responses().find(|(_, report)| report.conflict_id != 0)?;
        // The id is in quotes, since the value of an annotation must be a string.
        let [resume, adopt] = [RESUME_BUCKET_ANNOTATION, ADOPT_BUCKET_ANNOTATION]
            .map(|name| format!("`{name}: \"{}\"`", report.conflict_id));
        let (restore, further_loss) = if self.has_backup {
            (
                "restore the backup into a new Cluster of another name, with spec.restoreFrom.clusterId set to \
                 status.clusterId, and then with the snapshot that it proposes; ",
                ", and the newer backup of all topics that are not tiered",
            )
        } else {
            ("", "")
        };
        Some(format!(
            "uploads and deletions have stopped: {}; if a copy of this cluster has used the bucket, stop that copy permanently, \
             and add the annotation {resume}; if this cluster has lost its volumes or runs on older ones, {restore}as a \
             last resort, add the annotation {adopt}, which takes the tiered records from the bucket, and gives up the \
             records that this cluster has written at the same offsets{further_loss}{}",
            quote(&report.conflict_reason),
            self.problems()
        ))
    }

    /// What has to happen before the bucket counts as available. A silent broker may be the one that cannot reach the store, so
    /// the condition does not become true without it. But a true condition stays true while a broker restarts.
    fn awaited(&self, was_available: bool) -> Option<String> {
        if self.responses().next().is_none() {
            let awaited = if self.is_restoring { "the end of the restore" } else { "the brokers to respond" };
            return Some(awaited.to_owned());
        }
        self.reports.iter().find_map(|(id, report)| match report {
            None => (!was_available).then(|| format!("broker {id} to respond")),
            Some(report) if !report.is_configured => Some(format!("broker {id} to restart with spec.bucket")),
            Some(report) => (!report.is_probed).then(|| format!("the store to respond to broker {id}")),
        })
    }

    /// The problems with single partitions or objects, as a continuation of a message; empty if there are none.
    fn problems(&self) -> String {
        let first = self.responses().filter_map(|(id, report)| Some((id, report.problems.first()?))).take(MAX_PROBLEMS);
        let mut parts: Vec<String> =
            first.map(|(id, text)| format!("; broker {id} reports: {}", quote(&without_durations(text)))).collect();
        let count: i64 = self.responses().map(|(_, report)| i64::from(report.problem_count)).sum();
        if count > parts.len() as i64 {
            parts.push(format!("; there are {count} problems in all"));
        }
        parts.concat()
    }
}

/// Whether the condition can change with the next probe or adoption of any broker, which no watch reports.
pub fn awaits_probe(condition: &NewCondition) -> bool {
    [PROBING, STORE_ERROR, CONFLICT].contains(&condition.reason.as_str())
}

/// The words of a message without request ids, times and durations, which differ with each probe. These are the words with a
/// digit, except for URLs and for small numbers such as an HTTP status or a broker id.
pub(crate) fn stable_words(message: &str) -> impl Iterator<Item = &str> {
    let words = message.split([' ', '<', '>', '(', ')', '"', ',', ';']).map(|word| word.trim_end_matches(':'));
    words.filter(|word| {
        let digits = word.bytes().filter(u8::is_ascii_digit).count();
        digits == 0 || (digits == word.len() && digits <= 3) || word.contains("://")
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::conditions;

    fn probed(error: &str) -> TieredStorageReport {
        TieredStorageReport {
            is_configured: true,
            is_probed: true,
            store_error: error.into(),
            ..TieredStorageReport::default()
        }
    }

    /// The condition for a healthy broker 0, and for broker 1 with this report.
    fn next(previous: Option<&Condition>, report: Option<TieredStorageReport>) -> Condition {
        let observed =
            ObservedBucket { reports: [(0, Some(probed(""))), (1, report)].into(), ..ObservedBucket::default() };
        let new = observed.condition("s3://records", previous);
        conditions::merge(&[], vec![new], None, &Time(Timestamp::UNIX_EPOCH)).remove(0)
    }

    #[test]
    fn the_bucket_becomes_available_only_when_each_broker_has_used_it() {
        let available = next(None, Some(probed("")));
        assert_eq!((&*available.status, &*available.reason), ("True", "Available"));
        assert_eq!(next(Some(&available), None), available, "a broker restarts");
        let failed = next(Some(&available), Some(probed("denied")));
        let unprobed = TieredStorageReport { is_probed: false, ..probed("") };
        for report in [None, Some(TieredStorageReport::default()), Some(unprobed)] {
            let found = next(Some(&failed), report);
            assert!(found.status == "Unknown" && found.message.contains("broker 1"), "{found:?}");
        }
        assert_eq!(ObservedBucket::default().condition("s3://records", Some(&available)).reason, PROBING);
    }

    #[test]
    fn the_error_is_quoted_and_another_request_id_changes_nothing() {
        let error = "cannot put s3://records/probes/1: 403: InvalidAccessKeyId <RequestId>18A2F</RequestId> after 1.2s";
        let first = next(None, Some(probed(error)));
        assert!(first.message.contains(&format!("1 of 2 brokers; broker 1 reports: {error};")), "{first:?}");
        for (from, to, is_same) in [
            ("18A2F", "9c/Bd+x=", true),
            ("1.2s", "87ms", true),
            ("403", "503", false),
            ("InvalidAccessKeyId", "AccessDenied", false),
        ] {
            assert_eq!(next(Some(&first), Some(probed(&error.replace(from, to)))) == first, is_same, "{to}");
        }
    }

    #[test]
    fn a_stalled_upload_is_quoted_and_its_duration_changes_nothing() {
        let stalled = |seconds: u32| {
            let problem =
                format!("orders-3: upload has made no progress for {seconds} s: status 413 ({seconds} s ago)");
            Some(TieredStorageReport { problem_count: 1, problems: vec![problem.into()], ..probed("") })
        };
        let first = next(None, stalled(20));
        assert!(first.status == "False" && first.message.contains("no progress: status 413;"), "{first:?}");
        assert_eq!(next(Some(&first), stalled(50)), first);
    }

    #[test]
    fn a_hostile_store_can_neither_hide_the_next_step_nor_control_the_terminal() {
        let message = next(None, Some(probed(&"\u{1b}[2J\né".repeat(5000)))).message;
        assert!(message.ends_with("and the store") && !message.contains(char::is_control), "{message}");
    }

    #[test]
    fn with_a_backup_an_adoption_is_the_last_resort_and_names_its_loss() {
        let reports = [(0, Some(TieredStorageReport { conflict_id: 42, ..probed("") }))].into();
        let found = ObservedBucket { has_backup: true, reports, ..ObservedBucket::default() }.condition("s3://a", None);
        let steps = ["resume-bucket", "restore the backup", "last resort", "adopt-bucket", "the newer backup"];
        assert!(steps.map(|step| found.message.find(step).unwrap()).is_sorted(), "{found:?}");
        assert_eq!(stall(&found, None, true).unwrap().0, "BucketConflict");
    }

    #[test]
    fn problems_are_named_and_a_conflict_gives_the_setting_that_ends_it() {
        let troubled =
            TieredStorageReport { problem_count: 3, problems: vec!["An object is missing.".into()], ..probed("") };
        let conflict =
            TieredStorageReport { conflict_id: 42, conflict_reason: "x".repeat(5000).into(), ..troubled.clone() };
        let [troubled, conflict] = [troubled, conflict].map(|report| next(None, Some(report)));
        assert_eq!((&*troubled.reason, &*conflict.reason), ("Degraded", "Conflict"));
        assert!(conflict.message.contains("`odradek.dev/adopt-bucket: \"42\"`"), "{conflict:?}");
        for Condition { message, .. } in [troubled, conflict] {
            assert!(message.contains("broker 1 reports: An object is missing; there are 3 problems"), "{message}");
        }
    }
}
