// SPDX-License-Identifier: Apache-2.0
//! Lists client quotas.

use std::collections::BTreeMap;

use odradek_client::Client;
use odradek_wire::messages::{EntityData, EntryData};
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::Error;

/// A part of what a quota applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct QuotaEntity {
    /// `user`, `client-id` or `ip`.
    pub kind: String,
    /// Null for the default, which applies to each name without a quota of its own.
    pub name: Option<String>,
}

/// The limits of some clients, on each broker.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Quota {
    /// A user, a client id, both in this order, or an IP address.
    pub entity: Vec<QuotaEntity>,
    /// By Kafka's names, such as `producer_byte_rate`.
    pub limits: BTreeMap<String, f64>,
}

/// All quotas, ordered by entity. Needs DescribeConfigs on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject the request, for example because the account lacks
/// `DescribeConfigs` on the cluster.
pub async fn list(client: &mut Client) -> Result<Vec<Quota>, Error> {
    let part =
        |part: EntityData| QuotaEntity { kind: part.entity_type.into(), name: part.entity_name.map(String::from) };
    let quota = |entry: EntryData| {
        let mut entity: Vec<QuotaEntity> = entry.entity.into_iter().map(part).collect();
        entity.sort_by_key(|part| part.kind != "user");
        Quota { entity, limits: entry.values.into_iter().map(|limit| (limit.key.into(), limit.value)).collect() }
    };
    let mut quotas: Vec<Quota> = client.quotas().await?.into_iter().map(quota).collect();
    quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
    Ok(quotas)
}
