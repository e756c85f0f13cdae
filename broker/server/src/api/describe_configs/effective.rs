// SPDX-License-Identifier: Apache-2.0
//! Computes the broker settings whose values are not in the broker's table of settings: its identity, its addresses,
//! and the defaults that depend on the cluster.
use std::net::SocketAddr;

use odradek_metadata::setting_values::{SettingValue, Source, Synonym};
use odradek_metadata::{Image, default_min_isr_for_replicas, default_replication_factor};
use odradek_model::SettingKind;
use odradek_wire::messages::DescribeConfigsResourceResult;

use super::describe;
use crate::broker::Broker;

/// Kafka's names of the security protocols, by their ids.
const SECURITY_PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Replaces the default of the table with the one that a new topic gets in this cluster, or with the stored length of the history.
pub(super) fn resolve_default(broker: &Broker, image: &Image, name: &str, value: &mut SettingValue) {
    let default = match name {
        "default.replication.factor" => default_replication_factor(image).to_string(),
        "min.insync.replicas" => {
            let configured = broker.settings.configured_number("default.replication.factor");
            let replicas = configured.unwrap_or_else(|| default_replication_factor(image).into());
            default_min_isr_for_replicas(replicas as usize).to_string()
        }
        _ => match image.bucket().history_settings.get(name) {
            Some(stored) => stored.to_string(),
            None => return,
        },
    };
    for synonym in value.synonyms.iter_mut().filter(|synonym| synonym.source == Source::Default) {
        synonym.value.clone_from(&default);
    }
    if value.source() == Source::Default {
        value.value = Some(default);
    }
}

/// The settings that stand for other keys of the configuration file than `config`.
pub(super) fn identity(broker: &Broker, image: &Image) -> Vec<DescribeConfigsResourceResult> {
    let registration = image.broker(broker.id);
    let endpoints = || registration.into_iter().flat_map(|own| &own.endpoints);
    let bound = broker.listeners.iter().map(|(name, address)| format!("{name}://{address}"));
    let advertised = endpoints().map(|endpoint| match endpoint.host.parse() {
        // An IPv6 address gets brackets.
        Ok(host) => format!("{}://{}", endpoint.listener, SocketAddr::new(host, endpoint.port)),
        Err(_) => format!("{}://{}:{}", endpoint.listener, endpoint.host, endpoint.port),
    });
    let protocols = endpoints().filter_map(|endpoint| {
        let protocol = SECURITY_PROTOCOLS.get(usize::try_from(endpoint.security_protocol).ok()?)?;
        Some(format!("{}:{protocol}", endpoint.listener))
    });
    let folder = registration.map(|own| own.log_dir.clone());
    let (id, text, list) = (SettingKind::int_from(0), SettingKind::Text, SettingKind::ListOf(&[]));
    let settings = [
        ("advertised.listeners", joined(advertised), list, "The addresses that clients get for this broker."),
        ("broker.id", Some(broker.id.to_string()), id, "The id of this broker."),
        ("broker.rack", registration.and_then(|own| own.rack.clone()), text, "The rack of this broker."),
        ("listener.security.protocol.map", joined(protocols), text, "The security protocol of each listener."),
        ("listeners", joined(bound), list, "The addresses on which this broker accepts connections."),
        ("log.dir", folder.clone(), list, "The data folder of this broker."),
        ("log.dirs", folder, list, "The data folder of this broker."),
        ("node.id", Some(broker.id.to_string()), id, "The id of this broker."),
    ];
    let described = settings.map(|(name, value, kind, meaning)| {
        let set = value.clone().map(|value| Synonym { name, value, source: Source::Static });
        describe(name, SettingValue { value, synonyms: set.into_iter().collect() }, kind, meaning.to_owned(), true)
    });
    described.into()
}

/// The items, separated by commas; `None` if there are none.
fn joined(items: impl Iterator<Item = String>) -> Option<String> {
    items.reduce(|all, next| format!("{all},{next}"))
}
