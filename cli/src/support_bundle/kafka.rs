// SPDX-License-Identifier: Apache-2.0
//! The parts of a bundle that brokers report through Kafka's protocol. None of them reads a record.
use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use odradek_admin::overview::{Rows, Survey, TrafficOrder};
use odradek_admin::settings::{Setting, broker_settings, topic_settings};
use odradek_admin::{acl, log_level, quota, topic, transaction, user};
use odradek_client::{Client, ClientConfig};
use odradek_model::TopicName;
use odradek_wire::messages::{ApiVersionsRequest, MetadataResponsePartition};
use serde_json::{Map, Value, json, to_value};

use super::collector::{Collector, Content, PART_TIMEOUT};
use super::redaction::{REMOVED, is_secret_name};
use crate::connection::ClusterOptions;

/// Topics whose settings are collected. Each takes a request, and a part has time for about this number of them over a
/// connection with a round trip of 15 ms.
const MAX_TOPICS_WITH_SETTINGS: usize = 2000;
/// The busiest partitions and topics that are listed.
const MAX_TRAFFIC_ROWS: usize = 100;

pub(super) async fn collect(collector: &Collector, options: &ClusterOptions) {
    let Some(client) = collector.run("kafka", options.connect()).await else { return };
    let kafka = Kafka { collector, config: client.config() };
    let mut parts = vec![
        kafka.part("health", async |client| Ok(to_value(Survey::new(client).health().await?)?)),
        kafka.part("topics", async |client| Ok(to_value(Survey::new(client).topics("", Rows::ALL).await?)?)),
        kafka.part("partitions", partitions),
        kafka.part("groups", async |client| Ok(to_value(Survey::new(client).groups("", None).await?)?)),
        kafka.part("clients", async |client| Ok(to_value(Survey::new(client).clients("").await?)?)),
        kafka.part("traffic", async |client| {
            Ok(to_value(Survey::new(client).traffic(TrafficOrder::default(), MAX_TRAFFIC_ROWS).await?)?)
        }),
        kafka.part("transactions", async |client| Ok(to_value(transaction::list(client, true).await?)?)),
        kafka.part("users", async |client| Ok(to_value(user::list(client).await?)?)),
        kafka.part("acls", async |client| match acl::list(client).await {
            Err(error) if error.is_unsupported() => Ok(json!("the cluster has no authorizer")),
            acls => Ok(to_value(acls?)?),
        }),
        kafka.part("quotas", async |client| Ok(to_value(quota::list(client).await?)?)),
        kafka.topic_settings().boxed_local(),
    ];
    for id in client.brokers() {
        parts.extend([
            kafka.part(&format!("brokers/{id}/versions"), async move |client| versions(client, id).await),
            kafka.part(&format!("brokers/{id}/settings"), async move |client| {
                Ok(settings(broker_settings(client, id).await?.into_iter()))
            }),
            kafka.part(&format!("brokers/{id}/log-levels"), async move |client| {
                Ok(to_value(log_level::broker_loggers(client, id).await?)?)
            }),
        ]);
    }
    join_all(parts).await;
}

#[derive(Clone, Copy)]
struct Kafka<'a> {
    collector: &'a Collector,
    config: &'a ClientConfig,
}

impl<'a> Kafka<'a> {
    /// Collects one file. Each part has a client of its own, so that a hung request holds up no other part.
    fn part(self, name: &str, read: impl AsyncFnOnce(&mut Client) -> Result<Value> + 'a) -> LocalBoxFuture<'a, ()> {
        let path = format!("kafka/{name}.json");
        Box::pin(async move {
            let work = async {
                let result = read(&mut Client::connect(self.config.clone()).await?).await?;
                for sentence in result["missing"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                    self.collector.note_missing(&path, sentence);
                }
                Ok(Content::json(&result))
            };
            self.collector.file(&path, work).await;
        })
    }

    /// Collects the settings that topics have of their own. Keeps what it has read if it fails or runs out of time.
    async fn topic_settings(self) {
        const PATH: &str = "kafka/topic-settings.json";
        let found = RefCell::new(Map::new());
        let work = async {
            let mut client = Client::connect(self.config.clone()).await?;
            let (topics, mut first_error) = (topic::list(&mut client, true).await?, None);
            for listed in topics.iter().take(MAX_TOPICS_WITH_SETTINGS) {
                match topic_settings(&mut client, &TopicName::new(&listed.name)?).await {
                    Ok(all) => {
                        let own = settings(all.into_iter().filter(|setting| setting.changed));
                        found.borrow_mut().insert(listed.name.clone(), own);
                    }
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }
            if topics.len() > MAX_TOPICS_WITH_SETTINGS {
                let reason = format!("only the first {MAX_TOPICS_WITH_SETTINGS} of {} topics were read", topics.len());
                self.collector.note_missing(PATH, &reason);
            }
            first_error.map_or(Ok(()), |error| Err(error.into()))
        };
        let is_complete = self.collector.run(PATH, work).await.is_some();
        let found = found.take();
        if is_complete || !found.is_empty() {
            self.collector.add(PATH, Content::json(&found.into()));
        }
    }
}

/// The values with their sources. Brokers hide the values of passwords and of settings that they do not know.
fn settings(all: impl Iterator<Item = Setting>) -> Value {
    let entry = |Setting { name, value, source, sensitive, .. }| {
        let value = if sensitive || is_secret_name(&name) { Some(REMOVED.to_owned()) } else { value };
        (name, json!({"value": value, "source": source}))
    };
    Value::Object(all.map(entry).collect())
}

/// The id of the cluster, and the leader and the replicas of each partition.
async fn partitions(client: &mut Client) -> Result<Value> {
    let partition = |partition: &MetadataResponsePartition| {
        json!({
            "partition": partition.partition_index,
            "leader": partition.leader_id,
            "leaderEpoch": partition.leader_epoch,
            "replicas": partition.replica_nodes,
            "inSync": partition.isr_nodes,
        })
    };
    let metadata = client.metadata(None).await?;
    let topics: BTreeMap<&str, Vec<Value>> = (metadata.topics.iter())
        .map(|topic| (topic.name.as_deref().unwrap_or_default(), topic.partitions.iter().map(partition).collect()))
        .collect();
    Ok(json!({"clusterId": metadata.cluster_id.as_deref(), "topics": topics}))
}

/// The feature levels and the versions of each API. Kafka's protocol does not tell the version of the program.
async fn versions(client: &mut Client, broker: i32) -> Result<Value> {
    let request = |_| ApiVersionsRequest {
        client_software_name: "odradek".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    };
    let response = client.call_broker(broker, PART_TIMEOUT, request).await?;
    ensure!(response.error_code == 0, "the broker responded with error {}", response.error_code);
    let features: BTreeMap<&str, i16> =
        response.finalized_features.iter().map(|feature| (feature.name.as_str(), feature.max_version_level)).collect();
    let apis: BTreeMap<i16, String> =
        response.api_keys.iter().map(|api| (api.api_key, format!("{}-{}", api.min_version, api.max_version))).collect();
    Ok(json!({"featureLevels": features, "apiVersions": apis}))
}
