// SPDX-License-Identifier: Apache-2.0
//! The changes of settings. Each setting has a line of its own, so that a long list cannot hide one.
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use odradek_audit::Fields;
use odradek_client_metrics::SUBSCRIPTION_SETTINGS;
use odradek_http::{Uri, printable};
use odradek_metadata::{BrokerSettingsScope, Image};
use odradek_model::{
    BrokerId, BrokerSetting, GroupSetting, LOG_LEVEL, OPERATOR_RESOURCE, PURGE_TOPIC, RESTORE_TOPIC, TopicId,
    TopicSettings, UPLOADS_PAUSED, operator_setting,
};
use odradek_wire::Text;
use odradek_wire::messages::{
    AlterConfigOp, AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
    ConfigResourceType, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use uuid::Uuid;

use super::{Changes, Rejection};
use crate::audit::{ChangeSet, Resource, Results};
use crate::mirror_entries::decode_mirror_request;

/// Stands for a value that may be a secret.
const HIDDEN: &str = "(hidden)";

/// The value, or as much of it as cannot be a secret. Odradek has no setting for a password, but a client may send Kafka's. So
/// only the values of settings that Odradek uses are logged, and URLs lose their user, password and query.
pub(super) fn loggable_value<'a>(kind: ConfigResourceType, name: &str, value: &'a str) -> Cow<'a, str> {
    let is_used = match kind {
        ConfigResourceType::Topic => TopicSettings::description(name).is_some(),
        ConfigResourceType::Group => GroupSetting::find(name).is_some(),
        ConfigResourceType::Broker => {
            BrokerSetting::find(name).is_some()
                || operator_setting(name).is_some()
                || [LOG_LEVEL, UPLOADS_PAUSED].contains(&name)
        }
        ConfigResourceType::ClientMetrics => SUBSCRIPTION_SETTINGS.iter().any(|setting| setting.name == name),
        ConfigResourceType::BrokerLogger => true,
        ConfigResourceType::Mirror => false,
    };
    if !is_used {
        HIDDEN.into()
    } else if value.contains("://") {
        value.parse::<Uri>().map_or(HIDDEN.into(), |url| printable(&url).into())
    } else {
        // The brokers ignore this padding, which could push the value out of its line.
        let words = value.split_whitespace().collect::<Vec<_>>().join(" ");
        words.parse::<i64>().map_or(words, |number| number.to_string()).into()
    }
}

/// A resource of a request, with the settings that are stored for it.
struct Configured<'a> {
    kind: ConfigResourceType,
    resource: Resource,
    /// What the response calls the resource.
    key: String,
    image: &'a Image,
    stored: Cow<'a, BTreeMap<String, String>>,
}

impl<'a> Configured<'a> {
    /// `None` for an unknown kind, which the handler rejects.
    fn find(resource_type: i8, name: &str, image: &'a Image) -> Option<Self> {
        let kind = ConfigResourceType::try_from(resource_type).ok()?;
        let (resource, stored) = match kind {
            ConfigResourceType::Topic => {
                (Resource::topic(name, image), image.topic(name).map(|topic| Cow::Borrowed(topic.own_overrides())))
            }
            ConfigResourceType::Group => (Resource::new("group", name), image.group_settings(name).map(Cow::Borrowed)),
            ConfigResourceType::Broker => {
                let scope = match name {
                    "" => Some(BrokerSettingsScope::AllBrokers),
                    OPERATOR_RESOURCE => Some(BrokerSettingsScope::Operator),
                    id => id.parse().ok().map(|id| BrokerSettingsScope::Broker(BrokerId(id))),
                };
                (Resource::new("broker", name), scope.and_then(|scope| image.broker_settings(scope)).map(Cow::Borrowed))
            }
            ConfigResourceType::ClientMetrics => {
                (Resource::new("clientMetrics", name), Some(Cow::Owned(image.subscription(name))))
            }
            ConfigResourceType::BrokerLogger => (Resource::new("brokerLogger", name), None),
            ConfigResourceType::Mirror => (Resource::new("mirror", name), None),
        };
        let key = key(resource_type, name);
        Some(Self { kind, resource: resource.with_key(&key), key, image, stored: stored.unwrap_or_default() })
    }

    /// `field` says what is done with `value`. Without a value, the setting returns to its default.
    fn add(&self, setting: &str, field: &str, value: Option<&str>, changes: &mut ChangeSet) {
        if let (ConfigResourceType::Broker, RESTORE_TOPIC | PURGE_TOPIC, Some(value)) = (self.kind, setting, value) {
            return self.add_topic_request(setting, value, changes);
        }
        let shown = |value| loggable_value(self.kind, setting, value);
        let details = Fields::default()
            .text("setting", setting)
            .optional_text("old", self.stored.get(setting).map(|old| shown(old)).as_deref())
            .optional_text(field, value.map(shown).as_deref());
        changes.add(&self.resource, &details);
    }

    /// Logs the entries of a valid request except for its credentials. An invalid request gets one line without values, since any
    /// of them may be a misplaced password.
    fn add_mirror_request(&self, resource: &AlterConfigsResource, changes: &mut ChangeSet) {
        let Ok(request) = decode_mirror_request(resource) else {
            return changes.add(&self.resource, &Fields::default());
        };
        for (setting, value) in request.public_entries() {
            changes.add(&self.resource, &Fields::default().text("setting", setting).text("new", &value));
        }
    }

    /// A restore or a purge is sent like a setting of the brokers, but people search for it by its topics. So it gets a line for the
    /// original, and a restore another one for the copy.
    fn add_topic_request(&self, setting: &str, value: &str, changes: &mut ChangeSet) {
        let value = value.split_whitespace().collect::<Vec<_>>().join(" ");
        let details = Fields::default().text("setting", setting).text("new", &value);
        for word in value.split(' ').take(if setting == RESTORE_TOPIC { 2 } else { 1 }) {
            let id = word.strip_prefix("id:").and_then(|id| Uuid::try_parse(id).ok());
            let deleted = id.and_then(|id| self.image.deleted_tiered_topic(TopicId(id)));
            let name = deleted.map_or(word, |topic| topic.name.as_str());
            changes.add(&Resource::new("topic", name).with_key(&self.key), &details);
        }
    }
}

fn key(resource_type: i8, name: &str) -> String {
    format!("{resource_type} {name}")
}

fn add_results(responses: &[AlterConfigsResourceResponse], results: &mut Results) {
    for one in responses {
        results.add(&key(one.resource_type, &one.resource_name), one.error_code);
    }
}

fn reject_all(resources: impl Iterator<Item = (i8, Text)>, rejection: &Rejection) -> Vec<AlterConfigsResourceResponse> {
    let response = |(place, (resource_type, resource_name))| AlterConfigsResourceResponse {
        error_code: rejection.code,
        error_message: rejection.message(place),
        resource_type,
        resource_name,
    };
    resources.enumerate().map(response).collect()
}

impl Changes for AlterConfigsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        // The handler rejects a resource that is named twice. Listing its stored settings each time would be expensive.
        let mut seen = BTreeSet::new();
        for resource in self.resources.iter().filter(|_| !self.validate_only) {
            let Some(found) = Configured::find(resource.resource_type, &resource.resource_name, image) else {
                continue;
            };
            for setting in &resource.configs {
                found.add(&setting.name, "new", setting.value.as_deref(), changes);
            }
            if seen.insert((resource.resource_type, &*resource.resource_name)) {
                let named: BTreeSet<&str> = resource.configs.iter().map(|setting| &*setting.name).collect();
                for removed in found.stored.keys().filter(|name| !named.contains(name.as_str())) {
                    found.add(removed, "new", None, changes);
                }
                // This broker may not know the newest settings yet.
                if resource.configs.is_empty() && found.stored.is_empty() {
                    changes.add(&found.resource, &Fields::default());
                }
            }
        }
    }

    fn results(response: &AlterConfigsResponse, results: &mut Results) {
        add_results(&response.responses, results);
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> AlterConfigsResponse {
        let resources = self.resources.into_iter().map(|one| (one.resource_type, one.resource_name));
        AlterConfigsResponse { responses: reject_all(resources, rejection), throttle_time_ms: 0 }
    }
}

impl Changes for IncrementalAlterConfigsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        // Beside log levels, the handler passes the other resources on in a request of their own, which is logged then.
        let is_logger = |resource_type| resource_type == i8::from(ConfigResourceType::BrokerLogger);
        let has_loggers = self.resources.iter().any(|one| is_logger(one.resource_type));
        for resource in
            self.resources.iter().filter(|one| !self.validate_only && is_logger(one.resource_type) == has_loggers)
        {
            let Some(found) = Configured::find(resource.resource_type, &resource.resource_name, image) else {
                continue;
            };
            if found.kind == ConfigResourceType::Mirror {
                found.add_mirror_request(resource, changes);
                continue;
            }
            for setting in &resource.configs {
                let (field, value) = match AlterConfigOp::try_from(setting.config_operation) {
                    Ok(AlterConfigOp::Delete) => ("new", None),
                    Ok(AlterConfigOp::Append) => ("appended", setting.value.as_deref()),
                    Ok(AlterConfigOp::Subtract) => ("subtracted", setting.value.as_deref()),
                    Ok(AlterConfigOp::Set) | Err(_) => ("new", setting.value.as_deref()),
                };
                found.add(&setting.name, field, value, changes);
            }
        }
    }

    fn results(response: &IncrementalAlterConfigsResponse, results: &mut Results) {
        add_results(&response.responses, results);
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> IncrementalAlterConfigsResponse {
        let resources = self.resources.into_iter().map(|one| (one.resource_type, one.resource_name));
        IncrementalAlterConfigsResponse { responses: reject_all(resources, rejection), ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use odradek_wire::{ApiKey, requests};

    use super::*;

    #[test]
    fn the_change_of_a_mirror_is_logged_without_its_credentials() {
        let logged = |address: &str| {
            let entries = [
                ("action", "create"),
                ("source.bootstrap", address),
                ("source.authentication", "plain"),
                ("topics.include", "shop.*"),
                ("credentials.username", "hunter1"),
                ("credentials.password", "hunter2"),
            ];
            let entries = entries.map(|(name, value)| (name, Some(value)));
            let mut changes = ChangeSet::new(ApiKey::IncrementalAlterConfigs);
            requests::alter_settings(ConfigResourceType::Mirror, "old", entries)
                .describe(&Image::default(), &mut changes);
            format!("{changes:?}")
        };
        let valid = logged("kafka:9092");
        assert!(["create", "kafka:9092", "shop.*"].iter().all(|value| valid.contains(value)), "{valid}");
        let invalid = logged("me:hunter3@kafka:9092");
        assert!(invalid.contains("mirror"), "{invalid}");
        assert!(!valid.contains("hunter") && !invalid.contains("hunter"), "{valid} {invalid}");
    }
}
