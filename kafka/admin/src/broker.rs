// SPDX-License-Identifier: Apache-2.0
//! Changes the dynamic settings of brokers, lists a broker's APIs, and unregisters a broker.

use std::collections::BTreeMap;

use odradek_client::{Client, Subject};
use odradek_wire::messages::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, ConfigResourceType, DescribeClusterRequest,
    UnregisterBrokerRequest,
};
use odradek_wire::{ApiKey, ErrorCode};
use serde::Serialize;

use crate::error::{Error, check_code};
use crate::propagation::{self, REQUEST_TIMEOUT};

/// Changes of the dynamic settings of one broker, or of the defaults for all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerChange {
    /// Id of the broker; `None` for all brokers.
    pub broker: Option<i32>,
    /// Settings to set, by name. Durations and sizes may have units.
    pub set: BTreeMap<String, String>,
    /// Settings to remove, so that the next source applies.
    pub unset: Vec<String>,
}

/// Changes the settings, or with `dry_run` only checks whether that is possible. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if a value is invalid, no broker can be reached, or the controller rejects the change, for example because a
/// setting needs a restart.
pub async fn alter(client: &mut Client, change: &BrokerChange, dry_run: bool) -> Result<(), Error> {
    let subject = change.broker.map_or(Subject::Cluster, Subject::Broker);
    let name = change.broker.map_or_default(|id| id.to_string());
    let resource = (ConfigResourceType::Broker, name.as_str());
    propagation::change_settings(client, subject, resource, &change.set, &change.unset, dry_run).await
}

/// Whether a broker with this id is running, or is fenced but still registered. Kafka reports fenced brokers since 4.0.
///
/// # Errors
/// Fails if no broker can be reached.
pub async fn is_registered(client: &mut Client, broker: i32) -> Result<bool, Error> {
    let request = |version: i16| DescribeClusterRequest {
        include_fenced_brokers: version >= 2,
        ..DescribeClusterRequest::default()
    };
    let response = client.call(request).await?;
    check_code(Subject::Cluster, response.error_code, response.error_message.as_deref())?;
    Ok(response.brokers.iter().any(|one| one.broker_id == broker))
}

/// Deletes the registration of a broker that will not return. Needs Alter on the cluster.
///
/// # Errors
/// Fails if no broker can be reached or the controller rejects the request, for example because the broker is the only
/// in-sync replica of a partition.
pub async fn unregister(client: &mut Client, broker: i32) -> Result<(), Error> {
    // The request must not go to the broker itself, which the metadata may still list after its stop.
    propagation::change(client, Subject::Cluster, &UnregisterBrokerRequest { broker_id: broker }, |response| {
        Some((response.error_code, response.error_message.as_deref()))
    })
    .await
}

/// The versions of one request that a broker accepts.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Api {
    /// The API key.
    pub key: i16,
    /// Kafka's name; null for a key that this program does not know.
    pub name: Option<&'static str>,
    /// The oldest version.
    pub min_version: i16,
    /// The newest version.
    pub max_version: i16,
}

/// The APIs of a running broker, ordered by key.
///
/// # Errors
/// Fails if the broker is not running or cannot be reached.
pub async fn apis(client: &mut Client, broker: i32) -> Result<Vec<Api>, Error> {
    if !client.brokers().any(|running| running == broker) {
        return Err(odradek_client::Error::refused(Subject::Broker(broker), ErrorCode::BrokerNotAvailable).into());
    }
    let response = client.call_broker(broker, REQUEST_TIMEOUT, |_| versions_request()).await?;
    check_code(Subject::Broker(broker), response.error_code, None)?;
    let api = |api: &ApiVersion| Api {
        key: api.api_key,
        name: ApiKey::try_from(api.api_key).ok().map(ApiKey::name),
        min_version: api.min_version,
        max_version: api.max_version,
    };
    let mut apis: Vec<_> = response.api_keys.iter().map(api).collect();
    apis.sort_by_key(|api| api.key);
    Ok(apis)
}

/// The ApiVersions response of any broker, which contains the features of the cluster.
pub(crate) async fn versions(client: &mut Client) -> Result<ApiVersionsResponse, Error> {
    let response = client.call(|_| versions_request()).await?;
    check_code(Subject::Cluster, response.error_code, None)?;
    Ok(response)
}

fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "odradek".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    }
}
