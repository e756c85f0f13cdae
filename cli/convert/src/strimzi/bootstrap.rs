// SPDX-License-Identifier: Apache-2.0
//! Finds the `Kafka` resource that a client, such as a bridge, connects to. No label of the client names that resource,
//! so it is derived from `bootstrapServers`.

use serde_json::Value;

use super::field::Document;

/// Host and port of the first server in the field `bootstrapServers` of this object.
pub(super) fn address(connection: &Value) -> Option<(&str, u16)> {
    let (host, port) = connection["bootstrapServers"].as_str()?.split(',').next()?.trim().rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// If the host is a Service of Strimzi: the name of its `Kafka`, and the namespace if the host has one.
pub(super) fn service(host: &str) -> Option<(&str, Option<&str>)> {
    let mut labels = host.split('.');
    let (service, namespace) = (labels.next()?, labels.next());
    let name = service.strip_suffix("-kafka-bootstrap").or_else(|| service.strip_suffix("-kafka-brokers"))?;
    labels.next().is_none_or(|label| label == "svc").then_some((name, namespace))
}

/// The `Kafka` that the client reaches at this host.
pub(super) fn find_kafka<'a>(host: &str, client: &Document, kafkas: &[&'a Document]) -> Option<&'a Document> {
    let (name, namespace) = service(host)?;
    let namespace = namespace.or(client.namespace.as_deref());
    let named: Vec<&Document> = kafkas.iter().copied().filter(|kafka| kafka.name == name).collect();
    match named[..] {
        [only] if namespace.is_none() || only.namespace.is_none() => Some(only),
        _ => named.into_iter().find(|kafka| kafka.namespace.as_deref() == namespace),
    }
}
