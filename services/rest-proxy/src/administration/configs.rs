// SPDX-License-Identifier: Apache-2.0
//! Reads and changes the configs of topics. The configs of brokers can only be read.

use std::collections::BTreeSet;

use odradek_admin::settings::{self, Setting, SettingSource};
use odradek_admin::{topic, topic_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use super::resource::{List, Location, MAX_ENTRIES, Resource, broker_id, not_found, reply_list, route};
use crate::call::{self, Call, Outcome};
use crate::error::ApiError;
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    route!(table, get "/topics/{topic}/configs", list_topic_configs,
        "Lists the configs of a topic, or for `-` those of all topics.".returns::<List<Config>>());
    route!(table, post "/topics/{topic}/configs:alter", alter_topic_configs,
        "Changes several configs of a topic atomically.".body::<ConfigChanges>());
    route!(table, get "/topics/{topic}/configs/{name}", get_topic_config,
        "Returns a config of a topic.".returns::<Config>());
    route!(table, put "/topics/{topic}/configs/{name}", set_topic_config,
        "Sets a config of a topic.".body::<NewConfigValue>());
    route!(table, delete "/topics/{topic}/configs/{name}", reset_topic_config, "Resets a config to its default.");
    route!(table, get "/brokers/{broker}/configs", list_broker_configs,
        "Lists the configs of a broker, or for `-` those of all running brokers.".returns::<List<Config>>());
    route!(table, get "/brokers/{broker}/configs/{name}", get_broker_config,
        "Returns a config of a broker.".returns::<Config>());
}

/// A config of a topic or of a broker.
#[derive(Serialize, JsonSchema)]
struct Config {
    #[serde(flatten)]
    resource: Resource,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broker_id: Option<i32>,
    name: String,
    value: Option<String>,
    is_default: bool,
    is_read_only: bool,
    is_sensitive: bool,
    /// Kafka's name, such as `DYNAMIC_TOPIC_CONFIG` or `DEFAULT_CONFIG`.
    source: &'static str,
    /// Always empty.
    synonyms: Vec<Value>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "the value of a config must be a string, a number or a boolean")]
pub(super) enum ConfigValue {
    Text(String),
    Number(Number),
    Flag(bool),
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewConfigValue {
    value: ConfigValue,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConfigChange {
    name: String,
    value: Option<ConfigValue>,
    /// `SET` (the default) or `DELETE`.
    operation: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConfigChanges {
    data: Vec<ConfigChange>,
    validate_only: Option<bool>,
}

impl ConfigValue {
    pub(super) fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => flag.to_string(),
        }
    }
}

impl Config {
    fn new(owner: &Location, kind: &'static str, setting: Setting) -> Self {
        Self {
            resource: owner.child("config", &setting.name).resource(kind),
            topic_name: None,
            broker_id: None,
            name: setting.name,
            value: setting.value,
            is_default: setting.source == SettingSource::Default,
            is_read_only: setting.read_only,
            is_sensitive: setting.sensitive,
            source: match setting.source {
                SettingSource::Topic => "DYNAMIC_TOPIC_CONFIG",
                SettingSource::Broker => "DYNAMIC_BROKER_CONFIG",
                SettingSource::AllBrokers => "DYNAMIC_DEFAULT_BROKER_CONFIG",
                SettingSource::File => "STATIC_BROKER_CONFIG",
                SettingSource::Default => "DEFAULT_CONFIG",
                SettingSource::Group | SettingSource::Other => "UNKNOWN",
            },
            synonyms: Vec::new(),
        }
    }

    fn of_broker(cluster: &Location, id: i32, settings: Vec<Setting>) -> Vec<Self> {
        let owner = cluster.child("broker", &id);
        let config = |one| Self { broker_id: Some(id), ..Self::new(&owner, "KafkaBrokerConfig", one) };
        settings.into_iter().map(config).collect()
    }

    fn of_topic(cluster: &Location, topic: &str, settings: Vec<Setting>) -> Vec<Self> {
        let owner = cluster.child("topic", &topic);
        let config = |one| Self { topic_name: Some(topic.to_owned()), ..Self::new(&owner, "KafkaTopicConfig", one) };
        settings.into_iter().map(config).collect()
    }
}

async fn topic_configs(call: &Call) -> Result<Vec<Config>, ApiError> {
    let (cluster, topic) = (Location::of_cluster(call).await?, call.topic()?);
    let settings = settings::topic_settings(&mut *call.caller.client().await?, &topic).await?;
    Ok(Config::of_topic(&cluster, &topic, settings))
}

async fn broker_configs(call: &Call, id: i32) -> Result<Vec<Config>, ApiError> {
    let cluster = Location::of_cluster(call).await?;
    let settings = match settings::broker_settings(&mut *call.caller.client().await?, id).await {
        Err(error) if error.is_not_found() => return Err(not_found(&format!("broker {id}"))),
        settings => settings?,
    };
    Ok(Config::of_broker(&cluster, id, settings))
}

fn reply_one(call: &Call, configs: &[Config]) -> Outcome {
    let name = call.param("name");
    call.reply(configs.iter().find(|one| one.name == name).ok_or_else(|| not_found(&format!("config {name}")))?)
}

async fn list_topic_configs(call: Call) -> Outcome {
    let configs =
        if call.param("topic") == "-" { all_topic_configs(&call).await? } else { topic_configs(&call).await? };
    reply_list(&call, "KafkaTopicConfigList", configs)
}

/// Leaves out the topics whose configs are hidden, or that are deleted meanwhile.
async fn all_topic_configs(call: &Call) -> Result<Vec<Config>, ApiError> {
    let cluster = Location::of_cluster(call).await?;
    // The few clients of a session bound the number of such lists in memory.
    let (mut client, mut configs) = (call.caller.client().await?, Vec::new());
    for listed in topic::list(&mut client, false).await? {
        match settings::topic_settings(&mut client, &topic_name(&listed.name)?).await {
            Err(error) if error.is_denied() || error.is_not_found() => {}
            settings => configs.extend(Config::of_topic(&cluster, &listed.name, settings?)),
        }
        if configs.len() > MAX_ENTRIES {
            break;
        }
    }
    Ok(configs)
}

async fn get_topic_config(call: Call) -> Outcome {
    reply_one(&call, &topic_configs(&call).await?)
}

async fn list_broker_configs(call: Call) -> Outcome {
    let configs = if call.param("broker") == "-" {
        all_broker_configs(&call).await?
    } else {
        broker_configs(&call, broker_id(&call)?).await?
    };
    reply_list(&call, "KafkaBrokerConfigList", configs)
}

/// Leaves out the brokers that stop meanwhile.
async fn all_broker_configs(call: &Call) -> Result<Vec<Config>, ApiError> {
    let cluster = Location::of_cluster(call).await?;
    let (mut client, mut configs) = (call.caller.client().await?, Vec::new());
    let ids: BTreeSet<i32> = client.metadata(Some(&[])).await?.brokers.iter().map(|broker| broker.node_id).collect();
    for id in ids {
        match settings::broker_settings(&mut client, id).await {
            Err(error) if error.is_not_found() => {}
            settings => configs.extend(Config::of_broker(&cluster, id, settings?)),
        }
        if configs.len() > MAX_ENTRIES {
            break;
        }
    }
    Ok(configs)
}

async fn get_broker_config(call: Call) -> Outcome {
    reply_one(&call, &broker_configs(&call, broker_id(&call)?).await?)
}

async fn change(call: &Call, changes: &[(String, Option<String>)], validate_only: bool) -> Outcome {
    Location::of_cluster(call).await?;
    call.caller.client().await?.change_topic_settings(&call.topic()?, changes, validate_only).await?;
    call::no_content()
}

async fn set_topic_config(call: Call) -> Outcome {
    let NewConfigValue { value } = call.json()?;
    change(&call, &[(call.param("name").to_owned(), Some(value.into_text()))], false).await
}

async fn reset_topic_config(call: Call) -> Outcome {
    change(&call, &[(call.param("name").to_owned(), None)], false).await
}

async fn alter_topic_configs(call: Call) -> Outcome {
    let (ConfigChanges { data, validate_only }, mut changes) = (call.json()?, Vec::new());
    for ConfigChange { name, value, operation } in data {
        changes.push(match (operation.as_deref(), value) {
            (None | Some("SET"), Some(value)) => (name, Some(value.into_text())),
            (Some("DELETE"), _) => (name, None),
            _ => return Err(ApiError::bad_request(format!("config {name}: use SET with a value, or DELETE"))),
        });
    }
    change(&call, &changes, validate_only == Some(true)).await
}
