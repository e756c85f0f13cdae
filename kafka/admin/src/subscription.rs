// SPDX-License-Identifier: Apache-2.0
//! Lists, changes and deletes subscriptions to the metrics of clients (KIP-714).

use std::collections::BTreeMap;

use odradek_client::{Client, Subject};
use odradek_wire::messages::{ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource};
use serde::Serialize;

use crate::error::{Error, check_code};
use crate::propagation;

/// All settings of a subscription. A subscription exists as long as it has one of them.
const SETTINGS: [&str; 3] = ["interval.ms", "match", "metrics"];

/// Which clients push which metrics, and how often.
#[derive(Clone, Debug, Serialize)]
pub struct Subscription {
    /// Name of the subscription.
    pub name: String,
    /// The values of `interval.ms`, `match` and `metrics`.
    pub settings: BTreeMap<String, String>,
}

/// All subscriptions, ordered by name. Needs DescribeConfigs on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request.
pub async fn list(client: &mut Client) -> Result<Vec<Subscription>, Error> {
    let resource = |name: String| DescribeConfigsResource {
        resource_type: ConfigResourceType::ClientMetrics.into(),
        resource_name: name.into(),
        configuration_keys: None,
    };
    let resources = client.metrics_subscriptions().await?.into_iter().map(resource).collect();
    let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
    let mut subscriptions = Vec::new();
    for result in client.call(|_| request.clone()).await?.results {
        check_code(Subject::Cluster, result.error_code, result.error_message.as_deref())?;
        let settings =
            result.configs.into_iter().map(|one| (String::from(one.name), one.value.map_or_default(String::from)));
        subscriptions.push(Subscription { name: result.resource_name.into(), settings: settings.collect() });
    }
    subscriptions.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(subscriptions)
}

/// Creates or changes a subscription, or with `dry_run` only checks the change. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached, or if a setting is unknown or invalid.
pub async fn alter(
    client: &mut Client,
    name: &str,
    set: &BTreeMap<String, String>,
    unset: &[String],
    dry_run: bool,
) -> Result<(), Error> {
    propagation::change_settings(
        client,
        Subject::Cluster,
        (ConfigResourceType::ClientMetrics, name),
        set,
        unset,
        dry_run,
    )
    .await
}

/// Deletes a subscription. Needs DescribeConfigs and AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the subscription does not exist, or if the brokers cannot be reached or reject a request.
pub async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    if !client.metrics_subscriptions().await?.iter().any(|one| one == name) {
        return Err(Error::Conflict(format!(
            "subscription {name} does not exist; `odradek client subscription list` lists them"
        )));
    }
    alter(client, name, &BTreeMap::new(), &SETTINGS.map(str::to_owned), false).await
}
