// SPDX-License-Identifier: Apache-2.0
//! DescribeConfigs (32): the settings of topics, of groups, of this broker and of all brokers, with the source of each value
//! and its defaults (synonyms). It also describes mirrors.
mod effective;

use std::collections::HashSet;
use std::sync::Arc;

use odradek_client_metrics::SUBSCRIPTION_SETTINGS;
use odradek_metadata::setting_values::{BrokerLayers, SettingValue, Source, Synonym, is_read_only};
use odradek_metadata::{TopicImage, default_min_isr};
use odradek_model::{GROUP_SETTINGS, MIRROR_SOURCE_SETTING, SettingKind, TopicName, TopicSettings};
use odradek_security::acl::Operation;
use odradek_wire::field::Field as _;
use odradek_wire::messages::{
    ConfigResourceType, ConfigSource, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use odradek_wire::{ErrorCode, Text};

use super::setting_changes::refuse_settings;
use super::{ApiError, broker_loggers, mirrors};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_memory::ASK_FOR_FEWER;

/// Types of values (`ConfigEntry.ConfigType`).
const UNKNOWN: i8 = 0;
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// Group settings that Kafka 4.4 treats as internal, and describes only if they are set.
const INTERNAL_GROUP_SETTINGS: [&str; 5] = [
    "share.assignor.offload.enable",
    "streams.acceptable.recovery.lag",
    "streams.assignor.offload.enable",
    "streams.num.warmup.replicas",
    "streams.task.offset.interval.ms",
];

impl Authorize for DescribeConfigsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeConfigsResponse> {
        let refused = refuse_settings(
            &mut self.resources,
            access,
            Operation::DescribeConfigs,
            |resource| (resource.resource_type, &resource.resource_name),
            |resource, (code, message)| DescribeConfigsResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.detached(),
                ..DescribeConfigsResult::default()
            },
        );
        Authorization::without(refused, |response| &mut response.results)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: DescribeConfigsRequest,
) -> HandlerOutcome<DescribeConfigsResponse> {
    let mut space = broker.limits.memory.response();
    let mut distinct = HashSet::new();
    request.resources.retain(|one| distinct.insert((one.resource_type, one.resource_name.clone())));
    let wanted_mirrors: Vec<_> =
        request.resources.extract_if(.., |one| mirrors::is_mirror(one.resource_type)).collect();
    let results = request.resources.iter().map(|resource| {
        let outcome = match ConfigResourceType::try_from(resource.resource_type) {
            _ if space.is_full() => Err((ErrorCode::InvalidRequest, ASK_FOR_FEWER.to_owned())),
            Ok(ConfigResourceType::ClientMetrics) => subscription(broker, &resource.resource_name),
            Ok(ConfigResourceType::Topic) => topic(broker, &resource.resource_name),
            Ok(ConfigResourceType::Broker) => this_broker(broker, &resource.resource_name),
            Ok(ConfigResourceType::BrokerLogger) => broker_loggers::describe(broker, &resource.resource_name),
            Ok(ConfigResourceType::Group) => group(broker, &resource.resource_name),
            _ => {
                let message = format!("resource type {} is not supported", resource.resource_type);
                Err((ErrorCode::InvalidRequest, message))
            }
        };
        let result = result(&request, resource, outcome);
        space.take(&result);
        result
    });
    let mut response = DescribeConfigsResponse { results: results.collect(), ..DescribeConfigsResponse::default() };
    if wanted_mirrors.is_empty() {
        return HandlerOutcome::ready(response);
    }
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        response.results.extend(mirrors::describe(&broker, client, wanted_mirrors, space).await);
        HandlerOutcome::sized(response.results.heap_bytes(), move || response)
    }))
}

type Outcome = Result<Vec<DescribeConfigsResourceResult>, ApiError>;

fn result(
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    outcome: Outcome,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        error_message: Some("".into()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..DescribeConfigsResult::default()
    };
    match outcome {
        Ok(configs) => result.configs = configs,
        Err((code, message)) => {
            result.error_code = code.code();
            result.error_message = Some(message.into());
        }
    }
    // A missing or empty list stands for all settings.
    if let Some(keys) = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty()) {
        let keys: HashSet<&str> = keys.iter().map(|key| &**key).collect();
        result.configs.retain(|config| keys.contains(&*config.name));
    }
    for config in &mut result.configs {
        if !request.include_synonyms {
            config.synonyms = Vec::new();
        }
        if !request.include_documentation {
            config.documentation = None;
        }
    }
    result
}

fn topic(broker: &Broker, name: &str) -> Outcome {
    TopicName::new(name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let image = broker.image();
    let topic: &TopicImage = image.topic(name).ok_or_else(|| (ErrorCode::UnknownTopicOrPartition, String::new()))?;
    let layers = BrokerLayers::new(&image, broker.id, &broker.settings.configured);
    // The only default that depends on the topic. Tools compare it with the ISR.
    let min_in_sync = default_min_isr(topic).to_string();
    let listed = TopicSettings::descriptions().iter().filter(|setting| setting.is_listed(&topic.overrides));
    let configs = listed.map(|setting| {
        let default = if setting.name == "min.insync.replicas" { &*min_in_sync } else { setting.default };
        let value = layers.setting_of_topic(setting, topic, default);
        describe(setting.name, value, setting.kind, setting.documentation(), false)
    });
    let source = topic.mirror.as_ref().filter(|mirror| mirror.state.is_read_only()).map(|mirror| {
        let value = SettingValue { value: Some(mirror.source_cluster_id.clone()), synonyms: Vec::new() };
        let documentation = "The id of the cluster from which a mirror copies this read-only topic.".to_owned();
        describe(MIRROR_SOURCE_SETTING, value, SettingKind::Text, documentation, true)
    });
    Ok(configs.chain(source).collect())
}

/// As in Kafka, a subscription that does not exist is described with the defaults.
fn subscription(broker: &Broker, name: &str) -> Outcome {
    if name.is_empty() {
        return Err((ErrorCode::InvalidRequest, "the name of a subscription must not be empty".to_owned()));
    }
    let own = broker.image().subscription(name);
    let configs = SUBSCRIPTION_SETTINGS.iter().map(|setting| {
        let own = own.get(setting.name);
        let synonym =
            own.map(|value| Synonym { name: setting.name, value: value.clone(), source: Source::Subscription });
        let value = Some(own.map_or(setting.default, String::as_str).to_owned());
        let value = SettingValue { value, synonyms: synonym.into_iter().collect() };
        let kind = if setting.is_list { SettingKind::Names } else { SettingKind::int_from(0) };
        describe(setting.name, value, kind, setting.meaning.to_owned(), false)
    });
    Ok(configs.collect())
}

/// The group need not exist.
fn group(broker: &Broker, id: &str) -> Outcome {
    if id.is_empty() {
        return Err((ErrorCode::InvalidRequest, "the id of a group must not be empty".to_owned()));
    }
    let image = broker.image();
    let layers = BrokerLayers::new(&image, broker.id, &broker.settings.configured);
    let configs = GROUP_SETTINGS.iter().filter_map(|setting| {
        let value = layers.group_setting(setting, image.group_settings(id).and_then(|own| own.get(setting.name)));
        if value.source() == Source::Default && INTERNAL_GROUP_SETTINGS.contains(&setting.name) {
            return None;
        }
        let documentation = setting.default.support.document(setting.default.meaning);
        Some(describe(setting.name, value, setting.default.kind, documentation, false))
    });
    Ok(configs.collect())
}

fn this_broker(broker: &Broker, name: &str) -> Outcome {
    let image = broker.image();
    // The empty name stands for the dynamic settings of all brokers.
    if name.is_empty() {
        let layers = BrokerLayers::for_all_brokers(&image);
        let set = layers.broker_settings().into_iter().filter(|setting| layers.get(setting.name).is_some());
        let described = set.map(|mut setting| {
            setting.value.synonyms.retain(|synonym| synonym.source != Source::Default);
            describe(setting.name, setting.value, setting.kind, setting.documentation, false)
        });
        return Ok(described.collect());
    }
    if name.parse() != Ok(broker.id.0) {
        let message = format!("unexpected broker id, expected {} or an empty string, got {name}", broker.id);
        return Err((ErrorCode::InvalidRequest, message));
    }
    let layers = BrokerLayers::new(&image, broker.id, &broker.settings.configured);
    let mut configs: Vec<_> = layers
        .broker_settings()
        .into_iter()
        .filter(|setting| !has_no_default(setting.name) || layers.get(setting.name).is_some())
        .map(|mut setting| {
            if has_no_default(setting.name) {
                setting.value.synonyms.retain(|synonym| synonym.source != Source::Default);
            }
            effective::resolve_default(broker, &image, setting.name, &mut setting.value);
            let read_only = is_read_only(setting.name);
            describe(setting.name, setting.value, setting.kind, setting.documentation, read_only)
        })
        .collect();
    configs.extend(effective::identity(broker, &image));
    configs.sort_by_key(|config| config.name.to_string());
    Ok(configs)
}

/// Whether the setting belongs to the authorizer (`StandardAuthorizer`). Kafka's brokers do not know the types of these
/// settings, so they hide the values like passwords (`AbstractKafkaConfig.maybeSensitive`).
fn is_sensitive(name: &str) -> bool {
    ["allow.everyone.if.no.acl.found", "super.users"].contains(&name)
}

/// Whether Kafka has no default for the setting, and omits it if it is not set: replication quotas
/// (`DynamicConfig.Broker`), an internal setting, and the settings of the authorizer.
fn has_no_default(name: &str) -> bool {
    name.ends_with(".replication.throttled.rate")
        || name == "replica.alter.log.dirs.io.max.bytes.per.second"
        || name == "producer.id.expiration.check.interval.ms"
        || is_sensitive(name)
}

fn describe(
    name: &'static str,
    value: SettingValue,
    kind: SettingKind,
    documentation: String,
    read_only: bool,
) -> DescribeConfigsResourceResult {
    let is_sensitive = is_sensitive(name);
    let shown = |value: String| (!is_sensitive).then(|| value.into());
    DescribeConfigsResourceResult {
        name: Text::from_static(name),
        config_source: config_source(value.source()).into(),
        value: value.value.and_then(shown),
        read_only,
        is_sensitive,
        synonyms: (value.synonyms.into_iter())
            .map(|synonym| DescribeConfigsSynonym {
                name: Text::from_static(synonym.name),
                value: shown(synonym.value),
                source: config_source(synonym.source).into(),
            })
            .collect(),
        config_type: if is_sensitive { UNKNOWN } else { config_type(kind) },
        documentation: Some(documentation.into()),
    }
}

/// Kafka's name of a source.
pub(super) fn config_source(source: Source) -> ConfigSource {
    match source {
        Source::Topic => ConfigSource::Topic,
        Source::Group => ConfigSource::Group,
        Source::Subscription => ConfigSource::ClientMetrics,
        Source::Broker => ConfigSource::DynamicBroker,
        Source::AllBrokers => ConfigSource::DynamicDefaultBroker,
        Source::Static => ConfigSource::StaticBroker,
        Source::Default => ConfigSource::Default,
    }
}

fn config_type(kind: SettingKind) -> i8 {
    match kind {
        SettingKind::Boolean => BOOLEAN,
        SettingKind::Int { .. } | SettingKind::GzipLevel => INT,
        SettingKind::Long { .. } => LONG,
        SettingKind::OrNegative(kind) => config_type(*kind),
        SettingKind::Ratio | SettingKind::Rate => DOUBLE,
        SettingKind::Text
        | SettingKind::OneOf(_)
        | SettingKind::OneOfAnyCase(_)
        | SettingKind::HttpUrl
        | SettingKind::ShortText
        | SettingKind::Principals
        | SettingKind::OffsetReset => STRING,
        SettingKind::ListOf(_) | SettingKind::Names | SettingKind::Replicas | SettingKind::LogDirs => LIST,
    }
}
