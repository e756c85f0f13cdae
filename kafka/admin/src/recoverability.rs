// SPDX-License-Identifier: Apache-2.0
//! Tells a person whether the bucket still contains a topic's records after a deletion, a trim or a purge.
//!
//! Both wrong answers do harm. After a mistake, a user does not look for records that were called lost, and a user who has to
//! erase records must not believe that they are gone. So without the controller's report, the sentences make neither claim.

use odradek_client::Client;
use odradek_model::{DELETED_TOPIC_RETENTION, TopicName};
use odradek_wire::messages::BackupReport;

use crate::format_duration;
use crate::overview::{Backup, BackupHistory, Survey};
use crate::settings::{broker_settings, value_of};

const FINAL: &str = "The deletion cannot be undone.";
const UNKNOWN: &str = "It is unknown whether a bucket keeps a copy of the records, so rely neither on a restore nor on their \
                       erasure; `odradek backup status` shows the backup.";
const UNPROTECTED: &str = "The backup does not protect this topic at present, so do not expect to get its records back. The \
                           bucket may still keep the records that were uploaded earlier.";

/// What the bucket keeps of a topic's records once they are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recoverability {
    /// The cluster does not upload the topic.
    NotUploaded,
    /// The reports of the brokers do not answer the question.
    Unknown,
    /// The bucket may contain some of the records, but a restore would not bring all of them back.
    Unprotected,
    /// The cluster uploads the topic.
    Protected {
        /// How long the cluster keeps a deleted topic. `None` if the account may not read that setting.
        retention_ms: Option<i64>,
        /// How long the cluster keeps its oldest snapshots. `None` if it has no history.
        history_ms: Option<i64>,
    },
}

impl Recoverability {
    /// `is_tiered` is `None` if no replica of the topic has answered.
    fn new(report: &BackupReport, topic: &str, is_tiered: Option<bool>, retention_ms: Option<i64>) -> Self {
        let backup = Backup::new(report);
        let history_ms = backup.history.map(BackupHistory::longest_ms);
        if !backup.enabled && history_ms.is_none() && is_tiered == Some(false) {
            return Self::NotUploaded;
        }
        match backup.protects(topic) {
            Some(true) => Self::Protected { retention_ms, history_ms },
            Some(false) => Self::Unprotected,
            None => Self::Unknown,
        }
    }

    /// The sentences for the question before the topic is deleted.
    pub fn after_deletion(self) -> String {
        let Self::Protected { retention_ms, history_ms } = self else { return self.after_trim() };
        let time = match retention_ms {
            Some(..=0) => return self.after_trim(),
            Some(time_ms) => format_duration(time_ms),
            None => format!("the time in {DELETED_TOPIC_RETENTION} (a day by default)"),
        };
        let history = history_ms.map(|time_ms| {
            format!(" Even after a purge, the backup's history keeps them for up to {}.", format_duration(time_ms))
        });
        format!(
            "The bucket keeps the uploaded records for {time}. Until then, `odradek topic restore` brings them back, and \
             `odradek topic purge` gives them up.{}",
            history.unwrap_or_default()
        )
    }

    /// The sentences for the question before records are deleted from a topic that stays.
    pub fn after_trim(self) -> String {
        match self {
            Self::NotUploaded | Self::Protected { history_ms: None, .. } => FINAL.to_owned(),
            Self::Unknown => UNKNOWN.to_owned(),
            Self::Unprotected => UNPROTECTED.to_owned(),
            Self::Protected { history_ms: Some(time_ms), .. } => format!(
                "The backup's history keeps the uploaded records for up to {}. Until then, `odradek topic restore NAME --at \
                 TIME --as NEW` brings them back as a new topic.",
                format_duration(time_ms)
            ),
        }
    }
}

/// Returns one answer for each topic, in their order. Without Describe on the cluster, all answers are `Unknown`.
pub async fn of_topics(client: &mut Client, topics: &[TopicName]) -> Vec<Recoverability> {
    let for_all = |answer| vec![answer; topics.len()];
    let Ok(found) = Survey::new(client).bucket_reports(topics).await else { return for_all(Recoverability::Unknown) };
    let Some((controller, report)) = found.backup() else {
        let lacks_store = found.has_store() == Some(false);
        return for_all(if lacks_store { Recoverability::NotUploaded } else { Recoverability::Unknown });
    };
    let settings = broker_settings(client, controller).await.unwrap_or_default();
    let retention_ms = value_of(&settings, DELETED_TOPIC_RETENTION).and_then(|value| value.parse().ok());
    let answer = |topic: &str| Recoverability::new(report, topic, found.is_tiered(topic), retention_ms);
    topics.iter().map(TopicName::as_str).map(answer).collect()
}

/// The same as [`of_topics`] for one topic.
pub async fn of_topic(client: &mut Client, topic: &TopicName) -> Recoverability {
    of_topics(client, std::slice::from_ref(topic)).await.pop().unwrap_or(Recoverability::Unknown)
}

/// The sentences that say what remains of a deleted topic after its purge.
pub fn after_purge(topic: &str, history: Option<BackupHistory>) -> String {
    match history {
        None => "A purged topic can never be restored.".to_owned(),
        Some(history) => format!(
            "The backup's history keeps snapshots for {}, and a purged topic stays in the bucket as long as one of them \
             contains it. Until then, `odradek topic restore {topic} --at TIME --as NEW` can still bring it back.",
            format_duration(history.longest_ms())
        ),
    }
}

#[cfg(test)]
mod tests {
    use odradek_wire::messages::HistoryReport;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn only_a_topic_that_is_known_to_be_outside_of_the_bucket_counts_as_not_uploaded() {
        let answer = |is_enabled, unprotected: Vec<&str>, unprotected_count, is_tiered| {
            let unprotected = unprotected.into_iter().map(Into::into).collect();
            let report = BackupReport { is_enabled, unprotected, unprotected_count, ..BackupReport::default() };
            Recoverability::new(&report, "orders", is_tiered, None)
        };
        let protected = Recoverability::Protected { retention_ms: None, history_ms: None };
        assert_eq!(answer(false, vec!["other"; 100], 500, Some(false)), Recoverability::NotUploaded);
        assert_eq!(answer(false, vec!["orders"], 1, Some(true)), Recoverability::Unprotected);
        assert_eq!(answer(false, vec!["orders"], 1, None), Recoverability::Unprotected);
        assert_eq!(answer(true, vec!["orders"], 1, Some(false)), Recoverability::Unprotected);
        assert_eq!(answer(false, vec![], 0, Some(true)), protected);
        // The other unprotected topics belong to other accounts.
        assert_eq!(answer(true, vec!["other"], 500, Some(false)), protected);
        assert_eq!(answer(true, vec!["other"; 100], 500, Some(false)), Recoverability::Unknown);
    }

    #[test]
    fn a_deletion_is_called_final_only_if_nothing_keeps_the_records() {
        let texts = |answer: Recoverability| [answer.after_deletion(), answer.after_trim()];
        let protected = |retention_ms, history_ms| texts(Recoverability::Protected { retention_ms, history_ms });
        assert_eq!(texts(Recoverability::NotUploaded), [FINAL; 2]);
        assert_eq!(texts(Recoverability::Unknown), [UNKNOWN; 2]);
        assert_eq!(protected(Some(0), None), [FINAL; 2]);
        let [deletion, trim] = protected(Some(HOUR_MS), None);
        assert!(deletion.contains("for 1 h.") && !deletion.contains("history") && trim == FINAL, "{deletion}");
        let [deletion, trim] = protected(None, Some(2 * HOUR_MS));
        assert!(deletion.contains(DELETED_TOPIC_RETENTION) && deletion.contains("up to 2 h"), "{deletion}");
        assert!(trim.contains("up to 2 h") && trim.contains("--at TIME"), "{trim}");
        assert_eq!(protected(Some(0), Some(2 * HOUR_MS)), [trim.as_str(); 2]);
    }

    #[test]
    fn a_purge_names_the_longer_of_the_two_histories() {
        let text = |length_ms, sparse_length_ms| {
            let history = HistoryReport { length_ms, sparse_length_ms, ..HistoryReport::default() };
            after_purge("orders", Backup::new(&BackupReport { history, ..BackupReport::default() }).history)
        };
        assert!(text(0, 0).contains("can never be restored"));
        assert!(text(2 * HOUR_MS, HOUR_MS).contains("for 2 h,"));
        let sparse = text(0, 48 * HOUR_MS);
        assert!(sparse.contains("for 2 d,") && sparse.contains("restore orders --at TIME"), "{sparse}");
    }
}
