// SPDX-License-Identifier: Apache-2.0
//! Builds the ConfigMap with the broker's configuration file.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use odradek_crds::audit::Audit;
use odradek_crds::backup::RestorePolicy;
use odradek_crds::bucket::{AddressingStyle, Bucket, UploadChecksum};
use odradek_crds::cluster::{Listener, ListenerType};
use odradek_crds::names;
use odradek_model::BACKUP_ENABLE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::access::SECRET_FILE;
use super::listener_security::{self, AUTHORITY_FILE, Sasl, Tls};
use super::owned_metadata;
use crate::cluster::external::to_text;
use crate::cluster::pod_layout::{
    BUCKET_CA_FOLDER, BUCKET_CREDENTIALS_FOLDER, CONFIG_FOLDER, DATA_FOLDER, FILE, RESTORE_CREDENTIALS_FOLDER,
    SECRET_FOLDER, file_of,
};
use crate::cluster::resolved::{Broker, RestoreSource};
use crate::cluster::validated::ValidatedCluster;

/// Name of the file with the log levels, which the broker reads again when it changes.
const LOG_LEVEL_FILE: &str = "log-level";
/// Name of the private listener. Users' listeners have lower-case names, so there is no conflict.
const PRIVATE_LISTENER: &str = "PRIVATE";

/// The configuration file, in the format of `broker/assembly/src/config.rs`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerConfig<'a> {
    cluster_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<String>,
    broker_id: i32,
    data_folder: &'a str,
    listeners: Vec<BrokerListener>,
    http: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rack: Option<&'a str>,
    cluster_secret_file: String,
    coordination: Coordination<'a>,
    discovery: Discovery,
    log: LogConfig,
    #[serde(skip_serializing_if = "Option::is_none")]
    audit: Option<&'a Audit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiered_storage: Option<StoreConfig<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restore_from: Option<RestoreConfig<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    config: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerListener {
    name: String,
    bind: String,
    advertised: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<Tls>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sasl: Option<Sasl>,
}

#[derive(Serialize)]
struct Coordination<'a> {
    kubernetes: KubernetesCoordination<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KubernetesCoordination<'a> {
    cluster_name: &'a str,
}

/// Where a broker finds the others, until their registrations have their addresses.
#[derive(Serialize)]
struct Discovery {
    host: String,
    port: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LogConfig {
    format: &'static str,
    level_file: String,
}

/// How a broker reaches the bucket, in the format of `kafka/objects/src/config.rs`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StoreConfig<'a> {
    url: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    addressing_style: Option<AddressingStyle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<UploadChecksum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kms_key_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    credentials_directory: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<&'a str>,
}

fn store_config(spec: &Bucket) -> StoreConfig<'_> {
    StoreConfig {
        url: &spec.url,
        endpoint: spec.endpoint.as_deref(),
        region: spec.region.as_deref(),
        addressing_style: spec.addressing_style,
        checksum: spec.checksum,
        kms_key_id: spec.kms_key_id.as_deref(),
        credentials_directory: spec.credentials_secret.is_some().then_some(BUCKET_CREDENTIALS_FOLDER),
        ca_file: spec.ca_secret.is_some().then(|| format!("{BUCKET_CA_FOLDER}/{AUTHORITY_FILE}")),
        proxy: spec.proxy.as_deref(),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RestoreConfig<'a> {
    store: StoreConfig<'a>,
    brokers: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<&'a str>,
    newest: bool,
    accept_loss: bool,
    mode: &'static str,
    ignore: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
}

fn restore_config<'a>(bucket: &'a Bucket, source: &'a RestoreSource) -> RestoreConfig<'a> {
    let (own, from) = (store_config(bucket), &source.from);
    let credentials = from.credentials_secret.is_some().then_some(RESTORE_CREDENTIALS_FOLDER);
    RestoreConfig {
        store: StoreConfig {
            url: from.url.as_deref().unwrap_or(own.url),
            endpoint: from.endpoint.as_deref(),
            region: from.region.as_deref(),
            addressing_style: from.addressing_style,
            // The source is only read, and may be in another cloud.
            kms_key_id: None,
            credentials_directory: credentials.or(own.credentials_directory),
            ..own
        },
        brokers: source.brokers,
        cluster_id: from.cluster_id.as_deref(),
        cluster_name: from.cluster_name.as_deref(),
        snapshot: from.snapshot,
        at: from.at.as_deref(),
        newest: from.newest.unwrap_or_default(),
        accept_loss: from.accept_loss.unwrap_or_default(),
        mode: match source.policy {
            None => "requested",
            Some(RestorePolicy::Automatic) => "automatic",
            Some(RestorePolicy::Ask) => "ask",
        },
        ignore: &source.ignored,
        request_id: source.request.as_deref(),
    }
}

/// The listeners for clients that a broker has, with the address that it advertises. A listener for clients outside of
/// Kubernetes is missing until its address is known.
pub(super) fn client_listeners<'a>(
    valid: &'a ValidatedCluster,
    broker: &'a Broker,
) -> impl Iterator<Item = (&'a Listener, String)> {
    valid.listeners.iter().filter_map(|listener| {
        let internal =
            || format!("{}:{}", names::advertised_host(&valid.name, &valid.namespace, broker.id), listener.port);
        let advertised = match listener.type_ {
            ListenerType::Internal => internal(),
            ListenerType::NodePort | ListenerType::LoadBalancer | ListenerType::TlsRoute => {
                to_text(broker.advertised.get(&listener.name)?)
            }
        };
        Some((listener, advertised))
    })
}

/// Builds the ConfigMap. It names no other broker, so that a new broker restarts none.
pub(super) fn config_map(valid: &ValidatedCluster, broker: &Broker, restore: Option<&RestoreSource>) -> ConfigMap {
    let listener = |name: &str, port: i32, advertised, (tls, sasl): (Option<Tls>, Option<Sasl>)| BrokerListener {
        name: name.to_owned(),
        bind: format!("0.0.0.0:{port}"),
        advertised,
        tls,
        sasl,
    };
    let audience = names::token_audience(&valid.name, &valid.namespace);
    let private = (Some(listener_security::private()), None);
    let host = names::advertised_host(&valid.name, &valid.namespace, broker.id);
    let private_address = format!("{host}:{}", names::PRIVATE_PORT);
    let mut config = listener_security::with_authorization(&broker.config, valid);
    // A rejected `spec.config` may have kept the value of the present file.
    config.remove(BACKUP_ENABLE);
    if valid.bucket.is_some() {
        // Brokers without the line would continue an earlier backup.
        config.insert(BACKUP_ENABLE.to_owned(), valid.backup.is_some().to_string());
    }
    let file = BrokerConfig {
        cluster_id: &valid.cluster_id,
        cluster_name: valid.bucket.is_some().then(|| format!("{}/{}", valid.namespace, valid.name)),
        broker_id: broker.id,
        data_folder: DATA_FOLDER,
        listeners: client_listeners(valid, broker)
            .map(|(client, address)| {
                listener(&client.name, client.port, address, listener_security::of(client, &audience))
            })
            .chain([listener(PRIVATE_LISTENER, names::PRIVATE_PORT, private_address, private)])
            .collect(),
        http: format!("0.0.0.0:{}", names::HTTP_PORT),
        rack: valid.zone_label.as_ref().and(broker.zone.as_deref()),
        cluster_secret_file: format!("{SECRET_FOLDER}/{SECRET_FILE}"),
        coordination: Coordination { kubernetes: KubernetesCoordination { cluster_name: &valid.name } },
        discovery: Discovery { host: names::brokers_host(&valid.name, &valid.namespace), port: names::PRIVATE_PORT },
        log: LogConfig { format: "json", level_file: format!("{CONFIG_FOLDER}/{LOG_LEVEL_FILE}") },
        audit: valid.audit.as_ref(),
        tiered_storage: valid.bucket.as_ref().map(store_config),
        restore_from: valid.bucket.as_ref().zip(restore).map(|(bucket, source)| restore_config(bucket, source)),
        config,
    };
    let yaml = serde_yaml::to_string(&file).expect("texts and numbers are always valid YAML");
    let levels = valid.settings.log_levels.clone().map(|levels| (LOG_LEVEL_FILE.to_owned(), levels));
    ConfigMap {
        metadata: owned_metadata(valid, names::broker(&valid.name, broker.id), None),
        data: Some([(FILE.to_owned(), yaml)].into_iter().chain(levels).collect()),
        ..ConfigMap::default()
    }
}

/// Kafka's settings in an existing ConfigMap.
pub fn settings_of(config_map: &ConfigMap) -> Option<BTreeMap<String, String>> {
    #[derive(Deserialize)]
    struct Settings {
        #[serde(default)]
        config: BTreeMap<String, String>,
    }
    serde_yaml::from_str::<Settings>(file_of(config_map)?).ok().map(|file| file.config)
}

/// Whether a client with the settings for this listener can log in to a broker with an existing ConfigMap. Another port is no
/// obstacle, since the Services forward both, unless a second one of `all` listeners has either of them.
pub fn serves(config_map: &ConfigMap, listener: &Listener, all: &[Listener]) -> bool {
    let file: Value = file_of(config_map).and_then(|file| serde_yaml::from_str(file).ok()).unwrap_or_default();
    let configured = || file["listeners"].as_array().into_iter().flatten();
    let Some(present) = configured().find(|present| present["name"] == listener.name) else { return false };
    let has_port = |present: &Value, of: &Listener| present["bind"] == format!("0.0.0.0:{}", of.port);
    let has_port_conflict = !has_port(present, listener)
        && (all.iter().any(|other| has_port(present, other)) || configured().any(|other| has_port(other, listener)));
    let (tls, sasl) = listener_security::of(listener, "");
    let protocol = |of: &Value| {
        let (tls, sasl) = (&of["tls"], &of["sasl"]);
        json!([tls["certificate"], tls["clientAuth"], sasl["mechanisms"], sasl["serviceAccounts"].is_null()])
    };
    !has_port_conflict && protocol(present) == protocol(&json!({"tls": tls, "sasl": sasl}))
}
