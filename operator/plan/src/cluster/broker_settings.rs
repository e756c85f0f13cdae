// SPDX-License-Identifier: Apache-2.0
//! Decides how `spec.config` and `spec.logging` reach the brokers (docs/decisions/0012). Does no I/O.
//!
//! Settings that need a restart are written to the configuration file. All other settings are stored only in the
//! brokers' metadata, as the operator's settings, so that a setting returns to its default when it is removed from the
//! spec. An [`UnusedSetting`] is not passed on at all, so that changing it restarts no broker. The annotations that end a
//! bucket conflict become the operator's settings too.

use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::ClusterSpec;
use odradek_crds::backup::Backup;
use odradek_crds::client_metrics::ClientMetrics;
use odradek_crds::logging::Logging;
use odradek_crds::names::{ADOPT_BUCKET_ANNOTATION, RESUME_BUCKET_ANNOTATION};
use odradek_model::{
    BACKUP_HISTORY, LOG_LEVEL, SPARSE_HISTORY, SettingNotice, TopicDefaults, TopicOverrides, TopicSettings,
    UPLOADS_PAUSED, UnusedSetting, operator_setting,
};

use super::settings::{self, CheckedSettings};
use crate::kafka::{ClusterView, DynamicSettingView};

/// The dynamic setting of all brokers that `spec.rebalance.throttleBytesPerSec` determines.
const COPY_RATE: &str = "follower.replication.throttled.rate";

/// The operator's settings that are no broker settings, and so never come from `spec.config`.
const OWN_SETTINGS: [&str; 2] = [LOG_LEVEL, UPLOADS_PAUSED];

/// The settings and log levels in the spec of a Cluster.
#[derive(Clone, Debug, Default)]
pub struct BrokerSettings {
    checked: CheckedSettings,
    /// `spec.logging` in the syntax of RUST_LOG.
    pub log_levels: Option<String>,
    /// Whether the operator sets [`UPLOADS_PAUSED`], because the URL of the bucket is being corrected.
    pub(super) pauses_uploads: bool,
    /// Whether the operator sets [`COPY_RATE`].
    limits_copying: bool,
}

impl BrokerSettings {
    /// Validates each key of `spec.config`, and the Cluster's annotations that stand for settings.
    pub(super) fn new(spec: &ClusterSpec, annotations: &BTreeMap<String, String>) -> Self {
        let mut checked = settings::broker_settings(&spec.config, spec.replicas);
        checked.accepted.extend(spec.client_metrics.iter().flat_map(client_metrics_settings));
        checked.accepted.extend(spec.backup.iter().flat_map(history_settings));
        add_bucket_commands(annotations, &mut checked);
        Self {
            checked,
            log_levels: spec.logging.as_ref().map(log_levels),
            pauses_uploads: false,
            limits_copying: spec.rebalance.is_some_and(|rebalance| rebalance.throttle_bytes_per_sec.is_some()),
        }
    }

    /// Why keys are refused; `None` if all are accepted.
    pub(super) fn refusal(&self) -> Option<String> {
        (!self.checked.errors.is_empty()).then(|| self.checked.errors.join("; "))
    }

    /// All accepted keys of `spec.config`, and the settings that other fields and the annotations stand for.
    pub fn accepted(&self) -> &BTreeMap<String, String> {
        &self.checked.accepted
    }

    /// One sentence for each accepted key that the brokers do not use as it is written.
    pub fn notices(&self) -> Vec<String> {
        SettingNotice::sentences(self.accepted())
    }

    /// The settings for a configuration file. A refused key keeps its value in the `present` file, as does one whose
    /// removal is postponed.
    pub(super) fn for_file(&self, present: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let accepted = self.accepted().iter().filter(|(name, _)| operator_setting(name).is_none());
        let accepted = accepted.filter(|(name, _)| UnusedSetting::find(name).is_none());
        let kept = present
            .iter()
            .filter(|(name, _)| self.checked.refused.contains(*name) || self.postpones_removal(name, present));
        let file = accepted.chain(kept).map(|(name, value)| (name.clone(), value.clone())).collect();
        // A broker would not start if a kept value contradicts a new one.
        if settings::contradiction(&file).is_some() { present.clone() } else { file }
    }

    /// The keys of `spec.config` that differ from those in a present file, so that its broker has to restart.
    pub(super) fn changed_in_file(&self, present: &BTreeMap<String, String>) -> Vec<String> {
        let file = self.for_file(present);
        let changed = file.keys().chain(present.keys()).filter(|name| file.get(*name) != present.get(*name));
        changed.filter(|name| settings::controlled_by(name).is_none()).cloned().collect()
    }

    /// The changes of the operator's settings that the brokers need; `None` removes a setting. They have to be applied
    /// together.
    pub fn changes(&self, view: &ClusterView) -> BTreeMap<String, Option<String>> {
        let present = &view.operator_settings;
        let accepted = self.accepted().iter().filter(|(name, _)| operator_setting(name).is_some());
        let accepted = accepted.map(|(name, value)| (name.as_str(), value));
        let pause = self.pauses_uploads.then(|| true.to_string());
        let accepted = accepted.chain(pause.iter().map(|value| (UPLOADS_PAUSED, value)));
        let wanted: BTreeMap<&str, &String> =
            accepted.chain(self.log_levels.iter().map(|levels| (LOG_LEVEL, levels))).collect();
        let removed = present.keys().filter(|name| {
            let is_of_config = !OWN_SETTINGS.contains(&name.as_str()) && settings::annotation_of(name).is_none();
            let is_refused = is_of_config && self.checked.refused.contains(*name);
            !wanted.contains_key(name.as_str()) && !is_refused && !self.postpones_removal(name, present)
        });
        let changed = wanted.iter().filter(|(name, value)| present.get(**name) != Some(**value));
        let changed = changed.map(|(name, value)| ((*name).to_owned(), Some((*value).clone())));
        changed.chain(removed.map(|name| (name.clone(), None))).collect()
    }

    /// Names the topic settings whose defaults would keep fewer records after the [`Self::changes`].
    pub(super) fn deleting_default(&self, view: &ClusterView) -> Option<String> {
        let (mut wanted, changes) = (view.operator_settings.clone(), self.changes(view));
        wanted.retain(|name, _| !changes.contains_key(name));
        wanted.extend(changes.into_iter().filter_map(|(name, value)| Some((name, value?))));
        let [old, new] = [&view.operator_settings, &wanted].map(|settings| {
            let defaults = TopicDefaults::default().with_broker_settings(settings);
            TopicSettings::resolve_readable(&TopicOverrides::new(), &defaults)
        });
        let checks = [
            ("cleanup.policy", new.cleanup != old.cleanup),
            ("retention.ms", new.retention_ms.unwrap_or(i64::MAX) < old.retention_ms.unwrap_or(i64::MAX)),
            ("retention.bytes", new.retention_bytes.unwrap_or(u64::MAX) < old.retention_bytes.unwrap_or(u64::MAX)),
            ("delete.retention.ms", new.delete_retention_ms < old.delete_retention_ms),
            ("min.compaction.lag.ms", new.min_compaction_lag_ms < old.min_compaction_lag_ms),
        ];
        let names: Vec<&str> = checks.into_iter().filter_map(|(name, deletes)| deletes.then_some(name)).collect();
        (!names.is_empty()).then(|| names.join(" and of "))
    }

    /// Whether the brokers keep a setting that the spec does not have. A refused key may be its misspelt replacement, and
    /// the default may delete records or offsets, or weaken the durability.
    fn postpones_removal(&self, name: &str, present: &BTreeMap<String, String>) -> bool {
        let CheckedSettings { accepted, refused, .. } = &self.checked;
        let is_removed = !accepted.contains_key(name) && !refused.contains(name);
        let is_of_config = !OWN_SETTINGS.contains(&name)
            && settings::controlled_by(name).is_none()
            && settings::annotation_of(name).is_none();
        // The kept setting would override a new synonym. One that the brokers already have is no replacement.
        let is_replaced = self.overridden_by(name).is_some_and(|synonym| present.get(synonym) != accepted.get(synonym));
        is_removed && is_of_config && !is_replaced && !refused.is_empty()
    }

    /// Those of the `present` settings that the brokers keep as long as a key is refused, although the spec does not have
    /// them.
    pub(super) fn postponed_removals(&self, present: &BTreeMap<String, String>) -> Vec<String> {
        present.keys().filter(|name| self.postpones_removal(name, present)).cloned().collect()
    }

    /// The dynamic settings of administrators that take precedence over the spec, each with the key of `spec.config`.
    pub(super) fn overrides(&self, view: &ClusterView) -> Vec<(&str, DynamicSetting)> {
        let with_key = |setting: DynamicSetting| Some((self.overridden_by(&setting.name)?, setting));
        self.dynamic_settings(view).filter_map(with_key).collect()
    }

    /// The other dynamic settings of administrators, without those that tools set to move replicas.
    pub(super) fn additions(&self, view: &ClusterView) -> BTreeSet<String> {
        let is_for_moves = |name: &str| name.ends_with(".throttled.rate") || name.contains(".log.dirs");
        let names = self.dynamic_settings(view).map(|setting| setting.name);
        names.filter(|name| !is_for_moves(name) && self.overridden_by(name).is_none()).collect()
    }

    fn dynamic_settings(&self, view: &ClusterView) -> impl Iterator<Item = DynamicSetting> {
        view.dynamic_settings.iter().flat_map(|(name, DynamicSettingView { all_brokers, brokers })| {
            let is_own = self.limits_copying && name == COPY_RATE;
            let scopes = (*all_brokers && !is_own).then_some(None).into_iter().chain(brokers.iter().copied().map(Some));
            scopes.map(|broker| DynamicSetting { name: name.clone(), broker })
        })
    }

    /// The key of `spec.config` for the same value as a dynamic setting, such as `log.retention.hours` for
    /// `log.retention.ms`.
    fn overridden_by(&self, dynamic: &str) -> Option<&str> {
        let all = TopicSettings::descriptions().iter().map(|topic| topic.broker_settings);
        let synonyms = all.filter(|synonyms| synonyms.iter().any(|synonym| synonym.name == dynamic)).flatten();
        let mut names = std::iter::once(dynamic).chain(synonyms.map(|synonym| -> &str { synonym.name }));
        names.find_map(|name| self.accepted().get_key_value(name)).map(|(name, _)| name.as_str())
    }
}

/// A setting that was made with `kafka-configs` or an AdminClient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DynamicSetting {
    pub(super) name: String,
    /// `None` for all brokers.
    pub(super) broker: Option<i32>,
}

/// The broker settings that `spec.clientMetrics` stands for. They replace the same keys of `spec.config`.
fn client_metrics_settings(spec: &ClientMetrics) -> Vec<(String, String)> {
    let settings = [
        ("client.metrics.enable", Some("true".to_owned())),
        ("client.metrics.interval.ms", spec.interval_seconds.map(|seconds| (i64::from(seconds) * 1000).to_string())),
        ("client.metrics.otlp.endpoint", spec.otlp_endpoint.clone()),
    ];
    settings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Adds the settings that end a bucket conflict. The brokers ignore the id of any other conflict, so an annotation can stay.
fn add_bucket_commands(annotations: &BTreeMap<String, String>, checked: &mut CheckedSettings) {
    let mut ids = Vec::new();
    for (setting, annotation) in settings::BUCKET_COMMANDS {
        match annotations.get(annotation).map(|id| id.trim().parse::<i64>()) {
            None => {}
            Some(Ok(id)) if id > 0 => ids.push((setting, id)),
            Some(_) => checked.errors.push(format!(
                "annotation {annotation}: must be the id of a bucket conflict, as `odradek tiered-storage status` shows it; \
                 correct or remove the annotation"
            )),
        }
    }
    if let [(_, id), (_, other)] = ids[..]
        && id == other
    {
        checked.errors.push(format!(
            "the annotations {ADOPT_BUCKET_ANNOTATION} and {RESUME_BUCKET_ANNOTATION} both name bucket conflict {id}; remove \
             one of them"
        ));
        return;
    }
    checked.accepted.extend(ids.into_iter().map(|(setting, id)| (setting.to_owned(), id.to_string())));
}

/// The broker settings for the history in `spec.backup`. They replace the same keys of `spec.config`.
fn history_settings(spec: &Backup) -> Vec<(String, String)> {
    const HOUR_MS: i64 = 3_600_000;
    let settings =
        [(BACKUP_HISTORY, spec.history_hours, HOUR_MS), (SPARSE_HISTORY, spec.daily_history_days, 24 * HOUR_MS)];
    let setting = |(name, count, unit_ms): (&str, Option<i32>, i64)| {
        Some((name.to_owned(), (i64::from(count?) * unit_ms).to_string()))
    };
    settings.into_iter().filter_map(setting).collect()
}

fn log_levels(logging: &Logging) -> String {
    let loggers = logging.loggers.iter().map(|logger| format!("{}={}", logger.name, logger.level.as_str()));
    let default = logging.level.unwrap_or_default().as_str().to_owned();
    std::iter::once(default).chain(loggers).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
