// SPDX-License-Identifier: Apache-2.0
//! Lists, sets and removes client quotas.

use std::collections::BTreeMap;

use odradek_client::{Client, Subject};
use odradek_security::quota::{self as rules, EntityType, QuotaKey};
use odradek_wire::messages::{
    AlterClientQuotasRequest, AlteredEntity, ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    EntityData, EntryData, OpData, QuotaMatchType,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::byte_size::format_bytes;
use crate::command::Command;
use crate::error::Error;
use crate::propagation;
use crate::setting_units::plain_value;

/// A part of what a quota applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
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

/// The limits of exactly this entity, whose parts may be in any order. Empty if it has no quota.
///
/// # Errors
/// Fails like [`list`].
pub async fn limits_of(client: &mut Client, entity: &[QuotaEntity]) -> Result<BTreeMap<String, f64>, Error> {
    let is_same =
        |quota: &Quota| quota.entity.len() == entity.len() && entity.iter().all(|part| quota.entity.contains(part));
    Ok(list(client).await?.into_iter().find(is_same).map_or_default(|quota| quota.limits))
}

/// A limit with its unit: `10 MiB/s`, `50%` or `5/s`. [`QuotaChange::set`] accepts this form.
pub fn format_limit(name: &str, limit: f64) -> String {
    match QuotaKey::from_name(name) {
        Some(QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate) => format!("{}/s", format_bytes(limit as i64)),
        Some(QuotaKey::RequestPercentage) => format!("{limit}%"),
        Some(QuotaKey::ControllerMutationRate | QuotaKey::ConnectionCreationRate) => format!("{limit}/s"),
        None => limit.to_string(),
    }
}

/// Changes of the quotas of one entity. Its other limits stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaChange {
    /// A user, a client id, both, or an IP address.
    pub entity: Vec<QuotaEntity>,
    /// Limits to set, by Kafka's names. A value may have its unit, such as `10MiB/s` for `producer_byte_rate`.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// Limits to remove.
    #[serde(default)]
    pub unset: Vec<String>,
}

impl QuotaChange {
    /// The command that makes the changes.
    pub fn command(&self) -> Command {
        let command = self.entity.iter().fold(Command::new("quota alter"), |command, part| match &part.name {
            Some(name) => command.option(&format!("--{}", part.kind), name),
            None => command.flag(&format!("--default-{}", part.kind)),
        });
        let assignments = self.set.iter().map(|(name, value)| format!("{name}={value}"));
        command.options("--set", assignments).options("--unset", &self.unset)
    }

    /// The limits to set as plain numbers, and `None` for each limit to remove.
    ///
    /// # Errors
    /// Fails if the entity is invalid, nothing is to be changed, or a limit is unknown, invalid, both set and removed, or
    /// does not apply to the entity.
    pub fn limits(&self) -> Result<BTreeMap<&'static str, Option<f64>>, Error> {
        let parts = || self.entity.iter().map(|part| (part.kind.as_str(), part.name.as_deref()));
        let entity = rules::QuotaEntity::parse(parts()).map_err(|error| Error::invalid("entity", error))?;
        if entity.parts().count() != self.entity.len() {
            return Err(Error::invalid("entity", "a quota has at most one user, one client id or one IP address"));
        }
        let is_address = entity.parts().any(|(kind, _)| kind == EntityType::Ip);
        let keys = || QuotaKey::ALL.into_iter().filter(|key| (*key == QuotaKey::ConnectionCreationRate) == is_address);
        let find = |field, name: &str| {
            keys().find(|key| key.name() == name).ok_or_else(|| {
                let owner = if is_address { "an IP address" } else { "a user or a client id" };
                let names: Vec<_> = keys().map(QuotaKey::name).collect();
                Error::invalid(field, format!("{name} is not a quota of {owner}; choose {}", names.join(", ")))
            })
        };
        let mut limits = BTreeMap::new();
        for (name, text) in &self.set {
            let key = find("set", name)?;
            limits.insert(key.name(), Some(parse_limit(key, text).map_err(|reason| Error::invalid("set", reason))?));
        }
        for name in &self.unset {
            if self.set.contains_key(name) {
                return Err(Error::invalid("unset", format!("{name} is both in --set and in --unset")));
            }
            limits.insert(find("unset", name)?.name(), None);
        }
        if limits.is_empty() {
            return Err(Error::invalid("set", "nothing to change; name a limit to set or to remove"));
        }
        let changes = limits.iter().map(|(name, limit)| (*name, *limit));
        rules::QuotaChange::parse(parts(), changes).map_err(|error| Error::invalid("set", error))?;
        Ok(limits)
    }
}

fn parse_limit(key: QuotaKey, text: &str) -> Result<f64, String> {
    let (name, text) = (key.name(), text.trim());
    let plain = plain_value(name, text)?;
    let unit = if key == QuotaKey::RequestPercentage { "%" } else { "/s" };
    let number = plain.strip_suffix(unit).unwrap_or(&plain).trim_end().parse();
    number.map_err(|_| format!("invalid value {text} for {name}: expected a number above 0"))
}

/// The result of [`alter`].
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct AlteredQuota {
    /// False after a dry run.
    pub changed: bool,
    /// A user, a client id, both, or an IP address.
    pub entity: Vec<QuotaEntity>,
    /// The limits of the change as plain numbers; null for a removed one.
    pub limits: BTreeMap<String, Option<f64>>,
}

/// Sets and removes quotas, or with `dry_run` only checks whether that is possible. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the change is invalid ([`QuotaChange::limits`]), no broker can be reached, or the controller rejects it.
pub async fn alter(client: &mut Client, change: &QuotaChange, dry_run: bool) -> Result<AlteredQuota, Error> {
    let limits = change.limits()?;
    let entity = change.entity.iter().map(|part| EntityData {
        entity_type: part.kind.as_str().into(),
        entity_name: part.name.as_deref().map(Into::into),
    });
    let operations = limits.iter().map(|(name, limit)| OpData {
        key: (*name).into(),
        value: limit.unwrap_or_default(),
        remove: limit.is_none(),
    });
    let entries = vec![AlteredEntity { entity: entity.collect(), ops: operations.collect() }];
    let request = AlterClientQuotasRequest { entries, validate_only: dry_run };
    propagation::change(client, Subject::Cluster, &request, |response| {
        response.entries.first().map(|entry| (entry.error_code, entry.error_message.as_deref()))
    })
    .await?;
    if !dry_run {
        let brokers = client.brokers().collect();
        let request = describe_request(&change.entity);
        propagation::await_brokers(client, brokers, &request, |response| has_limits(response, &limits)).await;
    }
    let limits = limits.into_iter().map(|(name, limit)| (name.to_owned(), limit)).collect();
    Ok(AlteredQuota { changed: !dry_run, entity: change.entity.clone(), limits })
}

fn describe_request(entity: &[QuotaEntity]) -> DescribeClientQuotasRequest {
    let component = |part: &QuotaEntity| ComponentData {
        entity_type: part.kind.as_str().into(),
        match_type: if part.name.is_some() { QuotaMatchType::Exact } else { QuotaMatchType::Default }.into(),
        r#match: part.name.as_deref().map(Into::into),
    };
    DescribeClientQuotasRequest { components: entity.iter().map(component).collect(), strict: true }
}

/// Also true if the account may not read quotas, because waiting would not help then.
fn has_limits(response: &DescribeClientQuotasResponse, limits: &BTreeMap<&'static str, Option<f64>>) -> bool {
    let present = |name: &str| {
        let mut values = response.entries.iter().flatten().flat_map(|entry| &entry.values);
        values.find(|value| &*value.key == name).map(|value| value.value.to_bits())
    };
    response.error_code != 0 || limits.iter().all(|(name, limit)| present(name) == limit.map(f64::to_bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(entity: &[(&str, Option<&str>)], name: &str, value: &str) -> QuotaChange {
        let part =
            |(kind, name): &(&str, Option<&str>)| QuotaEntity { kind: (*kind).into(), name: name.map(Into::into) };
        let set = [(name.to_owned(), value.to_owned())].into();
        QuotaChange { entity: entity.iter().map(part).collect(), set, unset: Vec::new() }
    }

    #[test]
    fn printed_limits_are_accepted() {
        for (name, limit) in
            [("producer_byte_rate", 10_485_760.0), ("request_percentage", 12.5), ("controller_mutation_rate", 5.0)]
        {
            let limits = change(&[("user", Some("shop"))], name, &format_limit(name, limit)).limits().unwrap();
            assert_eq!(limits, BTreeMap::from([(name, Some(limit))]));
        }
    }

    #[test]
    fn an_invalid_change_is_rejected_before_it_is_sent() {
        let (user, address) = (("user", Some("shop")), ("ip", Some("10.0.0.1")));
        for (wrong, reason) in [
            (change(&[user], "producer_rate", "1"), "choose producer_byte_rate, consumer_byte_rate"),
            (change(&[address], "producer_byte_rate", "1"), "choose connection_creation_rate"),
            (change(&[user], "producer_byte_rate", "0"), "greater than 0"),
            (change(&[user], "producer_byte_rate", "1M"), "ambiguous"),
            (change(&[user], "request_percentage", "much"), "expected a number"),
            (change(&[user, ("user", None)], "producer_byte_rate", "1"), "at most one user"),
            (change(&[user, address], "producer_byte_rate", "1"), "should not be combined"),
        ] {
            let error = wrong.limits().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn the_command_names_defaults_with_flags() {
        let command = change(&[("user", Some("shop")), ("client-id", None)], "producer_byte_rate", "1MiB").command();
        assert_eq!(
            command.to_string(),
            "odradek quota alter --user shop --default-client-id --set producer_byte_rate=1MiB"
        );
    }
}
