// SPDX-License-Identifier: Apache-2.0
//! Carries the default retention in the brokers' configuration files through a backup. A restored cluster without those
//! files would otherwise delete all records that are older than a week.

use odradek_model::{TopicDefaults, TopicOverrides, TopicSettings};

use super::{BrokerSettingsScope, Image};
use crate::Record;

/// Begins the names of these defaults among the settings of all brokers. Such names have no effect, and exist only in the
/// bucket's snapshots.
pub(crate) const FILE_PREFIX: &str = "file/";

impl Image {
    /// A copy for a snapshot in the bucket, which also contains the `configured` defaults that keep more records than Kafka's.
    #[must_use]
    pub fn with_file_defaults(&self, configured: &TopicDefaults) -> Self {
        let mut image = self.clone();
        for (_, name, value) in retaining_defaults(configured) {
            let record = BrokerSettingsScope::AllBrokers.record(&format!("{FILE_PREFIX}{name}"), Some(value));
            image.apply_mut(self.epoch, &record.into()).expect("a setting of all brokers always applies");
        }
        // The added records are not in the metadata log.
        image.end_offset = self.end_offset;
        image
    }

    /// The records that turn this snapshot's [file defaults](Self::with_file_defaults) into dynamic settings. They omit each
    /// default that the snapshot's other settings determine, or that the new cluster has `configured` itself.
    pub fn restore_file_defaults(&self, configured: &TopicDefaults) -> Vec<Record> {
        let scope = BrokerSettingsScope::AllBrokers;
        let all = self.broker_settings(scope).into_iter().flatten();
        let saved = all.filter_map(|(name, value)| Some((name.strip_prefix(FILE_PREFIX)?.to_owned(), value.clone())));
        let saved = TopicDefaults::default().with_broker_settings(&saved.collect());
        let determined = self.topic_defaults(configured, None).overrides;
        retaining_defaults(&saved)
            .into_iter()
            .filter(|(topic_setting, _, _)| !determined.contains_key(*topic_setting))
            .map(|(_, name, value)| scope.record(name, Some(value)).into())
            .collect()
    }
}

/// The defaults that keep more records than Kafka's, each with its name for topics, its name for brokers, and its value.
fn retaining_defaults(defaults: &TopicDefaults) -> Vec<(&'static str, &'static str, String)> {
    let (own, kafka) = (TopicSettings::resolve_readable(&TopicOverrides::new(), defaults), TopicSettings::default());
    let checks = [
        ("cleanup.policy", "log.cleanup.policy", !own.cleanup.delete),
        ("retention.ms", "log.retention.ms", own.retention_ms.is_none() || own.retention_ms > kafka.retention_ms),
        ("delete.retention.ms", "log.cleaner.delete.retention.ms", own.delete_retention_ms > kafka.delete_retention_ms),
        ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", own.min_compaction_lag_ms > 0),
    ];
    checks
        .into_iter()
        .filter(|(_, _, keeps_more)| *keeps_more)
        .filter_map(|(topic, broker, _)| Some((topic, broker, defaults.overrides.get(topic)?.clone())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(settings: &[(&str, &str)]) -> TopicDefaults {
        let settings = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        TopicDefaults::from_broker_settings(&settings.collect()).expect("valid settings")
    }

    fn restored(source: &Image, old: &TopicDefaults, new: &TopicDefaults) -> TopicDefaults {
        let mut plan = source.with_file_defaults(old);
        assert_eq!(plan.end_offset(), source.end_offset());
        for record in plan.restore_file_defaults(new) {
            plan.apply_mut(source.epoch(), &record).expect("a valid record");
        }
        plan.topic_defaults(new, None)
    }

    #[test]
    fn a_default_that_keeps_more_records_is_restored_unless_another_value_is_set() {
        let mut source = Image::default();
        let none = TopicDefaults::default();
        let [long, short] = ["-1", "1"].map(|hours| defaults(&[("log.retention.hours", hours)]));
        let compacted = defaults(&[
            ("log.cleanup.policy", "compact"),
            ("log.cleaner.delete.retention.ms", "900000000"),
            ("log.cleaner.min.compaction.lag.ms", "5"),
        ]);
        assert_eq!(restored(&source, &long, &none), long);
        assert_eq!(restored(&source, &compacted, &none), compacted);
        assert_eq!(restored(&source, &short, &none), none);
        assert_eq!(restored(&source, &long, &short), short);

        let record = BrokerSettingsScope::Operator.record("log.retention.hours", Some("1".to_owned()));
        source.apply_mut(source.epoch(), &record.into()).expect("a valid record");
        assert_eq!(restored(&source, &long, &none), short);
    }
}
