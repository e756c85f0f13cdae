// SPDX-License-Identifier: Apache-2.0
//! Merges the node pools of a `Kafka` into one set of identical brokers, with one volume each.

use odradek_crds::Kind;
use odradek_plan::quantity::bytes;
use serde_json::{Value, json};

use super::context::Context;
use super::field::Field;
use super::input::InputError;
use super::metadata;
use crate::{Severity, schema};

const MIB: f64 = 1024.0 * 1024.0;

/// The brokers of a `Kafka`.
pub(super) struct Brokers<'a> {
    /// Their number, which a Cluster can have.
    pub(super) count: i64,
    /// `spec` of each pool with brokers, the largest first. Without node pools `spec.kafka`.
    pools: Vec<Field<'a>>,
    /// `spec.kafka`, which has the defaults of the pools.
    kafka: Field<'a>,
}

/// A volume of a pool.
struct Volume<'a> {
    is_persistent: bool,
    size: Option<String>,
    class: Field<'a>,
}

impl<'a> Brokers<'a> {
    pub(super) fn new(context: &Context<'a>, node_pools: &[&Context<'a>]) -> Result<Self, InputError> {
        let kafka = context.spec().get("kafka");
        let mut pools = Vec::new();
        for pool in node_pools {
            pools.extend(broker_pool(pool)?);
        }
        if !node_pools.is_empty() {
            kafka.report_each("replicas storage", Severity::Note, "not used, since the node pools take precedence");
        } else if metadata::annotation(context, "strimzi.io/node-pools").peek() != "enabled" {
            pools.extend(kafka.get("replicas").integer().map(|replicas| (replicas, kafka.clone())));
        }
        let count = pools.iter().fold(0, |sum: i64, (replicas, _)| sum.saturating_add(*replicas));
        let source = &context.document.source;
        if count < 1 {
            return Err(InputError(format!("{source} has no brokers; add its KafkaNodePool resources to the input")));
        }
        let maximum = schema::of_field(Kind::Cluster, "replicas")["maximum"].as_f64().unwrap_or_default();
        if count as f64 > maximum {
            return Err(InputError(format!(
                "{source} has {count} brokers, a Cluster at most {maximum}; lower replicas"
            )));
        }
        pools.sort_by_key(|(replicas, _)| std::cmp::Reverse(*replicas));
        Ok(Self { count, pools: pools.into_iter().map(|(_, pool)| pool).collect(), kafka })
    }

    /// The node pools with brokers, the largest first. Without node pools the `Kafka`.
    pub(super) fn resources(&self) -> Vec<&'a Value> {
        self.pools.iter().map(Field::peek_resource).collect()
    }

    /// The field that holds for the largest pool: its own, or else that of `spec.kafka`. Reports those that differ.
    pub(super) fn shared(&self, path: &str) -> Field<'a> {
        let default = self.kafka.at(path);
        let effective = |pool: &Field<'a>| Some(pool.at(path)).filter(Field::exists).unwrap_or_else(|| default.clone());
        let chosen = effective(&self.pools[0]);
        for pool in &self.pools[1..] {
            let other = effective(pool);
            if other.peek() != chosen.peek() {
                let largest = self.pools[0].object();
                let own = pool.at(path);
                let severity = if own.concerns_security() { Severity::Security } else { Severity::Lost };
                own.accept();
                own.remark(
                    severity,
                    &format!("all brokers are equal, and get the value for {largest}; check that it fits"),
                );
            } else if !other.is_same(&chosen) {
                other.accept();
            }
        }
        if !default.is_same(&chosen) && !default.unused().is_empty() {
            default.note("not used, since the largest node pool has its own");
        }
        chosen
    }

    /// The field in `spec.kafka` and in each pool.
    pub(super) fn each(&self, path: &str) -> Vec<Field<'a>> {
        let pools = self.pools.iter().filter(|pool| !pool.is_same(&self.kafka));
        std::iter::once(&self.kafka).chain(pools).map(|owner| owner.at(path)).collect()
    }

    /// `spec.storage` that is large enough for the data of any of the brokers. `None` after a finding.
    pub(super) fn storage(&self) -> Option<Value> {
        let pools: Vec<_> = self.pools.iter().map(|pool| Some((pool, volumes(&pool.get("storage"))?))).collect();
        let pools: Vec<(&Field<'_>, Vec<Volume<'_>>)> = pools.into_iter().collect::<Option<_>>()?;
        let capacity = |volumes: &[Volume<'_>]| {
            let total: f64 = volumes.iter().filter_map(|volume| volume.size.as_deref()).map(bytes).sum();
            (volumes.iter().any(|volume| volume.is_persistent && volume.size.is_some()), total as u64)
        };
        let (largest, volumes) = pools.iter().rev().max_by_key(|(_, volumes)| capacity(volumes))?;
        let (is_persistent, total) = capacity(volumes);
        let size = match &volumes[..] {
            [only] => only.size.clone(),
            _ => (is_persistent || volumes.iter().all(|volume| volume.size.is_some())).then(|| quantity(total)),
        };
        let first = volumes.iter().find(|volume| volume.is_persistent).unwrap_or(&volumes[0]);
        let class = first.class.copy_as(Kind::Cluster, "storage.volumes.class");
        for (pool, volumes) in &pools {
            if capacity(volumes) != (is_persistent, total) {
                let message =
                    format!("all brokers are equal, and get the storage of {}; check its size", largest.object());
                pool.get("storage").remark(Severity::Lost, &message);
            } else if volumes.len() > 1 {
                let message = "a broker has one volume, which gets the sum of the sizes; check that it is fast enough";
                pool.at("storage.volumes").remark(Severity::Lost, message);
            }
            for volume in volumes.iter().filter(|volume| !volume.class.is_same(&first.class)) {
                volume.class.text();
                if volume.is_persistent && volume.class.peek() != first.class.peek() {
                    let message = "all volumes have one class; check spec.storage.volumes[0].class";
                    volume.class.remark(Severity::Lost, message);
                }
            }
        }
        Some(json!({
            "type": if is_persistent { "persistent-claim" } else { "ephemeral" },
            "volumes": size.map(|size| json!([{"id": 0, "size": size, "class": class}])),
        }))
    }
}

/// The number of brokers of a node pool and its `spec`; `None` after a note if it has no brokers.
fn broker_pool<'a>(pool: &Context<'a>) -> Result<Option<(i64, Field<'a>)>, InputError> {
    metadata::discard(pool.document, "a node pool");
    let spec = pool.spec();
    let roles: Vec<_> = spec.get("roles").items().iter().map(Field::text).collect();
    let is_known = !roles.is_empty() && roles.iter().all(|role| matches!(role, Some("broker" | "controller")));
    let Some(replicas) = spec.get("replicas").integer().filter(|replicas| is_known && *replicas >= 0) else {
        let source = &pool.document.source;
        return Err(InputError(format!(
            "{source}: needs a number in spec.replicas, and broker or controller in spec.roles"
        )));
    };
    if !roles.contains(&Some("broker")) {
        spec.note(&format!(
            "not needed, since the brokers elect a controller among themselves; pods saved: {replicas}"
        ));
        return Ok(None);
    }
    if replicas == 0 {
        spec.note("not used, since the pool has no brokers");
        return Ok(None);
    }
    Ok(Some((replicas, spec)))
}

/// The volumes of a pool, at least one. `None` after a finding.
fn volumes<'a>(storage: &Field<'a>) -> Option<Vec<Volume<'a>>> {
    let is_jbod = storage.get("type").text() == Some("jbod");
    let given = if is_jbod { storage.get("volumes").items() } else { vec![storage.clone()] };
    let volumes = given.iter().map(volume).collect::<Option<Vec<_>>>().filter(|volumes| !volumes.is_empty());
    if volumes.is_none() {
        storage.accept();
        let message = "each volume needs the type ephemeral, or persistent-claim and a size such as 10Gi; correct it";
        storage.remark(Severity::Lost, message);
    }
    volumes
}

fn volume<'a>(given: &Field<'a>) -> Option<Volume<'a>> {
    let is_persistent = match given.get("type").text()? {
        "persistent-claim" => true,
        "ephemeral" => false,
        _ => return None,
    };
    let field = given.get(if is_persistent { "size" } else { "sizeLimit" });
    let size = field.text().map(str::to_owned).or_else(|| field.integer().map(|size| size.to_string()));
    if (is_persistent || field.exists()) && !size.as_deref().is_some_and(is_size) {
        return None;
    }
    given.get(if is_persistent { "sizeLimit" } else { "size" }).note("has no effect on this type of volume");
    // The only volume has the id 0, and the metadata.
    given.get("id").integer();
    given.get("kraftMetadata").text();
    if given.get("deleteClaim").flag() == Some(true) {
        given.get("deleteClaim").note("volumes are kept; after the move, see deletionPolicy and storage.onScaleIn");
    }
    let message = "Odradek has no such field; use a StorageClass that provides the right volumes";
    given.report_each("selector volumeAttributesClass overrides", Severity::Lost, message);
    Some(Volume { is_persistent, size, class: given.get("class") })
}

/// Whether the text is a positive quantity of Kubernetes.
fn is_size(size: &str) -> bool {
    schema::accepts(Kind::Cluster, "resources.limits", &json!({"size": size})) && bytes(size) >= 1.0
}

/// At least this number of bytes, in the largest of two units that needs no fraction.
fn quantity(bytes: u64) -> String {
    let mebibytes = (bytes as f64 / MIB).ceil() as u64;
    if mebibytes.is_multiple_of(1024) { format!("{}Gi", mebibytes / 1024) } else { format!("{mebibytes}Mi") }
}
