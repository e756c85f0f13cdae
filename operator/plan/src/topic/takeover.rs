// SPDX-License-Identifier: Apache-2.0
//! Keeps a Topic from deleting records when it takes over a topic that another Topic claims, or has claimed. Does no I/O.
//!
//! After a restore from a backup or from Git, no status says which of two Topics was the owner, and one of them may not be back
//! yet. The wrong one can therefore win. That can be corrected later, unless it has deleted the owner's records.
//!
//! A cluster that was restored from a bucket gets the same protection, since the Topics in Git may differ from the backup.

use std::collections::BTreeMap;

use kube_core::ResourceExt;
use odradek_crds::names::CONFLICT_LABEL;
use odradek_crds::{DeletionPolicy, Topic};
use serde_json::json;

use super::status::TopicOutcome;
use super::validate::ValidatedTopic;
use crate::cluster::reference::ReferencedCluster;
use crate::confirmation;
use crate::failure::WOULD_DELETE_RECORDS;
use crate::kafka::TopicView;

/// The topic setting that switches tiered storage on.
const TIERED: &str = "remote.storage.enable";

/// The outcome for a Topic whose takeover needs a person's confirmation. `is_managed` says whether its status has the topic's id.
pub(super) fn refusal(
    topic: &Topic,
    valid: &ValidatedTopic,
    cluster: &ReferencedCluster,
    view: &TopicView,
    is_managed: bool,
) -> Option<TopicOutcome> {
    let is_contested = topic.labels().contains_key(CONFLICT_LABEL) || (valid.has_rival && !is_managed);
    let is_guarded = is_contested || (cluster.is_from_backup && !is_managed);
    if !is_guarded {
        return None;
    }
    // The label has the uid of the Topic that lost. If that is this Topic, it has seen the owner go, as in an ordinary move.
    let is_restored = topic.labels().get(CONFLICT_LABEL).is_some_and(|uid| Some(uid) != topic.metadata.uid.as_ref());
    let could_delete_topic = is_restored && topic.deletion_policy() == DeletionPolicy::Delete;
    let describe = |setting: &str| {
        let [current, wanted] =
            [&view.config, &valid.new.config].map(|config| config.get(setting).map_or("the default", String::as_str));
        format!("{setting} from {current} to {wanted}")
    };
    let changes: Vec<String> = deleting_settings(&valid.new.config, &view.config).into_iter().map(describe).collect();
    // One code confirms all problems, so the message names all of them.
    let (name, mut problems) = (&valid.new.name, Vec::new());
    if could_delete_topic {
        problems.push(format!(
            "another Topic managed topic {name} before this Topic was restored, and with spec.deletionPolicy Delete this one \
             could delete its records; restore the other Topic, or set spec.deletionPolicy to Retain"
        ));
    }
    if !changes.is_empty() {
        // Each refused Topic gets the label, so in a restored cluster the label does not prove that there was a rival.
        let cause = if cluster.is_from_backup && !valid.has_rival {
            "the restored cluster already contains"
        } else {
            "another Topic names or has named"
        };
        problems.push(format!(
            "{cause} topic {name}, and changing {} could delete its records; keep the current settings in spec.config",
            changes.join(" and ")
        ));
    }
    if problems.is_empty() {
        return None;
    }
    let annotation = confirmation::missing_annotation(topic, &json!([view.id, could_delete_topic, changes]))?;
    let message = format!(
        "{}; as a last resort, accept the loss of these records with the annotation {annotation}",
        problems.join("; ")
    );
    Some(TopicOutcome::Rejected { reason: WOULD_DELETE_RECORDS, message })
}

/// The settings whose change could delete records. The brokers' defaults are unknown here, so they could have any value.
fn deleting_settings(wanted: &BTreeMap<String, String>, current: &BTreeMap<String, String>) -> Vec<&'static str> {
    // Switching tiered storage off deletes the records in the bucket.
    let is_tiered =
        |config: &BTreeMap<String, String>| config.get(TIERED).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let tiering = (is_tiered(current) && !is_tiered(wanted)).then_some(TIERED);
    // A negative value means that there is no limit.
    let limit = |value: Option<&String>| Some(u64::try_from(value?.parse::<i64>().ok()?).unwrap_or(u64::MAX));
    let settings =
        ["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];
    let lowered = settings.into_iter().filter(|setting| {
        let (wanted, current) = (wanted.get(*setting), current.get(*setting));
        wanted != current && limit(wanted).unwrap_or(0) < limit(current).unwrap_or(u64::MAX)
    });
    tiering.into_iter().chain(lowered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_surely_keeps_all_records_is_harmless() {
        for (setting, current, wanted, deletes) in [
            ("retention.ms", Some("9"), Some("10"), false),
            ("retention.ms", None, Some("-1"), false),
            ("retention.ms", Some("10"), Some("9"), true),
            ("retention.ms", None, Some("9"), true),
            ("retention.bytes", Some("-1"), Some("9"), true),
            ("retention.bytes", Some("9"), None, true),
            ("cleanup.policy", Some("compact"), Some("compact"), false),
            ("cleanup.policy", Some("compact"), Some("delete"), true),
            (TIERED, Some("true"), Some("false"), true),
            (TIERED, Some("true"), None, true),
            (TIERED, None, Some("true"), false),
            ("local.retention.ms", Some("10"), Some("9"), false),
            ("segment.ms", Some("10"), Some("9"), false),
        ] {
            let config = |value: Option<&str>| BTreeMap::from_iter(value.map(|value| (setting.into(), value.into())));
            let found = deleting_settings(&config(wanted), &config(current));
            assert_eq!(found, Vec::from_iter(deletes.then_some(setting)), "{setting} from {current:?} to {wanted:?}");
        }
    }
}
