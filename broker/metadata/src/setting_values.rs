// SPDX-License-Identifier: Apache-2.0
//! The settings in effect and where their values come from, for CreateTopics and DescribeConfigs (`ConfigHelper` and
//! `DynamicBrokerConfig` in Kafka).
use std::collections::BTreeMap;

use odradek_model::{
    BROKER_SETTINGS, BrokerId, BrokerSetting, GroupSetting, SettingDescription, SettingKind, TopicOverrides,
    TopicSettings, UnusedSetting, dynamic_broker_setting,
};

use crate::{BrokerSettings, BrokerSettingsScope, Image, TopicImage};

/// The source of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The topic itself.
    Topic,
    /// The group itself.
    Group,
    /// The subscription to client metrics itself.
    Subscription,
    /// Dynamic settings of the broker.
    Broker,
    /// Dynamic settings of all brokers.
    AllBrokers,
    /// The broker's configuration: the operator's settings, or its file.
    Static,
    Default,
}

/// A value that is set or a default, with its name and source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synonym {
    pub name: &'static str,
    pub value: String,
    pub source: Source,
}

/// The value of a setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingValue {
    /// The value in effect; `None` if another setting determines it, such as `log.retention.hours`.
    pub value: Option<String>,
    /// All values for this setting, the one in effect first.
    pub synonyms: Vec<Synonym>,
}

impl SettingValue {
    /// The source of the value in effect.
    pub fn source(&self) -> Source {
        self.synonyms.first().map_or(Source::Default, |first| first.source)
    }
}

/// A setting in the table of a broker's settings.
pub struct BrokerSettingEntry {
    pub name: &'static str,
    pub kind: SettingKind,
    pub documentation: String,
    pub value: SettingValue,
}

impl BrokerSettings {
    /// The current value of a number setting that can be changed without a restart, on this broker.
    pub fn current_number(&self, image: &Image, broker: BrokerId, name: &str) -> i64 {
        let value = BrokerLayers::new(image, broker, &self.configured).get(name);
        let value = value.and_then(|text| BrokerSetting::find(name)?.number(text));
        value.or_else(|| image.bucket().history_settings.get(name).copied()).unwrap_or_else(|| self.number(name))
    }

    /// The dynamic settings that override another value in this configuration, each as `name=value`. Defaults for topics
    /// appear under their names for topics, since brokers have several names for some of them.
    pub fn overriding_settings(&self, image: &Image, broker: BrokerId) -> Vec<String> {
        let own = &self.topic_defaults;
        let defaults = image.topic_defaults(own, Some(broker)).overrides;
        let for_topics =
            defaults.iter().filter(|(name, value)| own.overrides.get(*name).is_some_and(|own| own != *value));
        let layers = BrokerLayers::new(image, broker, &self.configured);
        let others = self.configured.iter().filter(|(name, _)| BrokerSetting::find(name).is_some());
        let others = others.filter_map(|(name, own)| Some((name, layers.get(name).filter(|value| value != own)?)));
        let all = for_topics.map(|(name, value)| (name, value.as_str())).chain(others);
        all.map(|(name, value)| format!("{name}={value}")).collect()
    }
}

/// The settings of a broker by source, in the order of their precedence.
pub struct BrokerLayers<'a>([(Option<&'a BTreeMap<String, String>>, Source); 4]);

impl<'a> BrokerLayers<'a> {
    /// The settings of a broker with this configuration.
    pub fn new(image: &'a Image, broker: BrokerId, configured: &'a BTreeMap<String, String>) -> Self {
        Self([
            (image.broker_settings(BrokerSettingsScope::Broker(broker)), Source::Broker),
            (image.broker_settings(BrokerSettingsScope::AllBrokers), Source::AllBrokers),
            (image.broker_settings(BrokerSettingsScope::Operator), Source::Static),
            (Some(configured), Source::Static),
        ])
    }

    /// Only the dynamic settings of all brokers.
    pub fn for_all_brokers(image: &'a Image) -> Self {
        let dynamic = image.broker_settings(BrokerSettingsScope::AllBrokers);
        Self([(None, Source::Broker), (dynamic, Source::AllBrokers), (None, Source::Static), (None, Source::Static)])
    }

    /// The value of one broker setting, if it is set.
    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find_map(|(settings, _)| settings.and_then(|settings| settings.get(name))).map(String::as_str)
    }

    /// The values and defaults of settings that determine each other, beginning with a value for `own_name`: Kafka
    /// omits those before it.
    fn synonyms(&self, names: &[(&'static str, Option<&str>)], own_name: &str) -> Vec<Synonym> {
        let mut found = Vec::new();
        for (settings, source) in &self.0 {
            let set = names.iter().filter_map(|(name, _)| Some((*name, settings.as_ref()?.get(*name)?)));
            found.extend(set.map(|(name, value)| Synonym { name, value: value.clone(), source: *source }));
        }
        let defaults = names.iter().filter_map(|(name, default)| Some((*name, (*default)?.to_owned())));
        found.extend(defaults.map(|(name, value)| Synonym { name, value, source: Source::Default }));
        found.drain(..found.iter().position(|synonym| synonym.name == own_name).unwrap_or(found.len()));
        found
    }

    /// A topic's setting. `default` is the default, which may depend on the topic.
    pub fn topic_setting(
        &self,
        setting: &'static SettingDescription,
        overrides: &TopicOverrides,
        default: &str,
    ) -> SettingValue {
        let normalized = |value: &str| setting.normalize(value).unwrap_or_else(|_| value.to_owned());
        let names: Vec<_> = setting
            .broker_settings
            .iter()
            .map(|synonym| {
                (synonym.name, synonym.default.map(|own| if own == setting.default { default } else { own }))
            })
            .collect();
        let mut synonyms = names.first().map_or_else(Vec::new, |(first, _)| self.synonyms(&names, first));
        let own = overrides.get(setting.name).map(|value| normalized(value));
        if let Some(value) = own.clone() {
            synonyms.insert(0, Synonym { name: setting.name, value, source: Source::Topic });
        }
        let of_brokers = || {
            self.0.iter().filter_map(|(settings, _)| *settings).find_map(|settings| {
                let mut names = setting.broker_settings.iter();
                names.find_map(|synonym| synonym.convert(setting, settings.get(synonym.name)?).ok())
            })
        };
        SettingValue { value: Some(own.or_else(of_brokers).unwrap_or_else(|| default.to_owned())), synonyms }
    }

    /// The setting of an existing topic. A value that a mirror has copied is reported as a default, because tools that
    /// manage topics delete all of a topic's own settings that they do not know.
    pub fn setting_of_topic(
        &self,
        setting: &'static SettingDescription,
        topic: &TopicImage,
        default: &str,
    ) -> SettingValue {
        let mut value = self.topic_setting(setting, topic.own_overrides(), default);
        if let Some(copied) = topic.mirror.as_ref().and_then(|mirror| mirror.applied_settings().get(setting.name)) {
            let copied = setting.normalize(copied).unwrap_or_else(|_| copied.clone());
            let is_overridden = value.source() == Source::Topic;
            if !is_overridden {
                value.value = Some(copied.clone());
            }
            let synonym = Synonym { name: setting.name, value: copied, source: Source::Default };
            value.synonyms.insert(usize::from(is_overridden), synonym);
        }
        value
    }

    /// A group's setting. `own` is the value that is set for the group.
    pub fn group_setting(&self, setting: &GroupSetting, own: Option<&String>) -> SettingValue {
        let broker = &setting.default;
        let mut value = self.broker_setting(broker.name, broker.kind, &[(broker.name, Some(broker.default))]);
        if let Some(own) = own {
            value.value = Some(own.clone());
            value.synonyms.insert(0, Synonym { name: setting.name, value: own.clone(), source: Source::Group });
        }
        value
    }

    /// All settings of brokers, ordered by name. An [`UnusedSetting`] has no default, so it is listed only if it is set.
    pub fn broker_settings(&self) -> Vec<BrokerSettingEntry> {
        let own = BROKER_SETTINGS.iter().map(|setting| BrokerSettingEntry {
            name: setting.name,
            kind: setting.kind,
            documentation: setting.support.document(setting.meaning),
            value: self.broker_setting(setting.name, setting.kind, &[(setting.name, Some(setting.default))]),
        });
        let mut settings: Vec<_> = own.collect();
        for topic in TopicSettings::descriptions() {
            let names: Vec<_> = topic.broker_settings.iter().map(|synonym| (synonym.name, synonym.default)).collect();
            for synonym in topic.broker_settings {
                if BROKER_SETTINGS.iter().any(|setting| setting.name == synonym.name) {
                    continue;
                }
                let kind = synonym.kind(topic.kind);
                let unit = match synonym.unit {
                    3_600_000 => "in hours",
                    60_000 => "in minutes",
                    _ => "in milliseconds",
                };
                settings.push(BrokerSettingEntry {
                    name: synonym.name,
                    kind,
                    documentation: topic.documentation().replace("in milliseconds", unit),
                    value: self.broker_setting(synonym.name, kind, &names),
                });
            }
        }
        for unused in UnusedSetting::all().filter(|unused| self.get(unused.name).is_some()) {
            let Some(kind) = unused.kind() else { continue };
            settings.push(BrokerSettingEntry {
                name: unused.name,
                kind,
                documentation: format!("No effect: {}.", unused.reason),
                value: self.broker_setting(unused.name, kind, &[(unused.name, None)]),
            });
        }
        settings.sort_by_key(|setting| setting.name);
        settings
    }

    fn broker_setting(&self, name: &str, kind: SettingKind, names: &[(&'static str, Option<&str>)]) -> SettingValue {
        let default = || names.iter().find(|(other, _)| *other == name).and_then(|(_, default)| *default);
        let value = self.get(name).or_else(default);
        let value = value.map(|value| kind.normalize(value).unwrap_or_else(|_| value.to_owned()));
        SettingValue { value, synonyms: self.synonyms(names, name) }
    }
}

/// Whether a broker setting changes only with a restart.
pub fn is_read_only(name: &str) -> bool {
    dynamic_broker_setting(name).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_described_in_its_own_unit() {
        let settings = BrokerLayers([(None, Source::Static); 4]).broker_settings();
        for name in ["log.retention.hours", "log.retention.minutes", "log.roll.hours", "log.roll.jitter.hours"] {
            let text = &settings.iter().find(|setting| setting.name == name).unwrap().documentation;
            assert!(text.contains(name.rsplit('.').next().unwrap()) && !text.contains("milliseconds"), "{text}");
        }
    }
}
