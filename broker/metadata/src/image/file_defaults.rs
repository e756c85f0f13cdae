// SPDX-License-Identifier: Apache-2.0
//! Carries the default retention in the brokers' configuration files through a backup. A restored cluster without those
//! files would otherwise delete all records that are older than a week.

use odradek_model::{BrokerSetting, RETENTION_PAUSED, TopicDefaults, TopicOverrides, TopicSettings};

use super::{BrokerSettingsScope, Image};
use crate::{BrokerSettings, Record};

/// Begins the names of these defaults among the settings of all brokers. Such names have no effect, and exist only in the
/// bucket's snapshots.
pub(crate) const FILE_PREFIX: &str = "file/";

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

impl Image {
    /// A copy for a snapshot in the bucket, which also contains the `configured` defaults that keep more records than Kafka's.
    #[must_use]
    pub fn with_file_defaults(&self, configured: &BrokerSettings) -> Self {
        let mut image = self.clone();
        let for_topics =
            retaining_defaults(&configured.topic_defaults).into_iter().map(|(_, name, value)| (name, value));
        let default = BrokerSetting::find(OFFSETS_RETENTION).and_then(|setting| setting.number(setting.default));
        let minutes = configured.configured_number(OFFSETS_RETENTION).or(self.restored_offsets_retention_minutes());
        let for_offsets = minutes.filter(|_| minutes > default).map(|minutes| (OFFSETS_RETENTION, minutes.to_string()));
        let is_paused = configured.configured_number(RETENTION_PAUSED).is_some_and(|value| value != 0);
        let pause = is_paused.then(|| (RETENTION_PAUSED, "true".to_owned()));
        for (name, value) in for_topics.chain(for_offsets).chain(pause) {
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

    /// The `offsets.retention.minutes` among this snapshot's file defaults.
    pub fn saved_offsets_retention_minutes(&self) -> Option<i64> {
        let value =
            self.broker_settings(BrokerSettingsScope::AllBrokers)?.get(&format!("{FILE_PREFIX}{OFFSETS_RETENTION}"))?;
        value.parse::<i32>().ok().filter(|minutes| *minutes > 0).map(i64::from)
    }

    /// Whether this snapshot's file defaults have paused retention, and no dynamic setting has overridden them.
    pub fn saved_retention_pause(&self) -> bool {
        let is_set =
            |scope, name: &str| self.broker_settings(scope).is_some_and(|settings| settings.contains_key(name));
        is_set(BrokerSettingsScope::AllBrokers, &format!("{FILE_PREFIX}{RETENTION_PAUSED}"))
            && !is_set(BrokerSettingsScope::AllBrokers, RETENTION_PAUSED)
            && !is_set(BrokerSettingsScope::Operator, RETENTION_PAUSED)
    }

    /// The source's `offsets.retention.minutes`, which applies to the brokers of a restored cluster that do not set their own. It
    /// cannot become a dynamic setting, since AlterConfigs could not change that again.
    pub fn restored_offsets_retention_minutes(&self) -> Option<i64> {
        self.cluster_restore()?.origin.offsets_retention_minutes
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

    fn file(settings: &[(&str, &str)]) -> BrokerSettings {
        let settings = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        BrokerSettings::parse(settings.collect()).expect("valid settings")
    }

    fn defaults(settings: &[(&str, &str)]) -> TopicDefaults {
        file(settings).topic_defaults
    }

    fn restored(source: &Image, old: &TopicDefaults, new: &TopicDefaults) -> TopicDefaults {
        let mut configured = file(&[]);
        configured.topic_defaults = old.clone();
        let mut plan = source.with_file_defaults(&configured);
        assert_eq!(plan.end_offset(), source.end_offset());
        for record in plan.restore_file_defaults(new) {
            plan.apply_mut(source.epoch(), &record).expect("a valid record");
        }
        plan.topic_defaults(new, None)
    }

    #[test]
    fn a_longer_retention_of_offsets_is_saved_even_by_a_restored_cluster() {
        let saved =
            |image: &Image, settings| image.with_file_defaults(&file(settings)).saved_offsets_retention_minutes();
        let mut image = Image::default();
        assert_eq!(saved(&image, &[(OFFSETS_RETENTION, "20000")]), Some(20_000));
        let origin = crate::RestoreOrigin { offsets_retention_minutes: Some(20_000), ..Default::default() };
        let restore = crate::ClusterRestore { stage: crate::RestoreStage::Done, plan: None, loaded: 0, origin };
        image.apply_mut(image.epoch(), &restore.record()).expect("a valid record");
        assert_eq!((saved(&image, &[]), saved(&image, &[(OFFSETS_RETENTION, "5")])), (Some(20_000), None));
    }

    #[test]
    fn a_pause_of_retention_is_saved_unless_a_dynamic_setting_overrides_it() {
        let is_saved = |image: &Image, value| {
            image.with_file_defaults(&file(&[(RETENTION_PAUSED, value)])).saved_retention_pause()
        };
        let mut image = Image::default();
        assert!(is_saved(&image, "true") && !is_saved(&image, "false"));
        let record = BrokerSettingsScope::AllBrokers.record(RETENTION_PAUSED, Some("false".to_owned()));
        image.apply_mut(image.epoch(), &record.into()).expect("a valid record");
        assert!(!is_saved(&image, "true"));
    }

    #[test]
    fn a_dynamic_setting_is_named_if_it_overrides_the_configuration_under_any_name() {
        let mut image = Image::default();
        for name in ["log.retention.ms", "log.segment.delete.delay.ms", "log.roll.ms"] {
            let record = BrokerSettingsScope::AllBrokers.record(name, Some("9".to_owned()));
            image.apply_mut(image.epoch(), &record.into()).expect("a valid record");
        }
        let configured = file(&[("log.retention.hours", "1"), ("log.roll.ms", "9")]);
        assert_eq!(configured.overriding_settings(&image, odradek_model::BrokerId(0)), ["retention.ms=9"]);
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
