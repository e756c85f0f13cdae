// SPDX-License-Identifier: Apache-2.0
//! A table of mistakes in manifests, and of changes that people take back. Each is reported with the field and the next step,
//! and after the correction the resource is ready, without anything being deleted.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

const NAMESPACE: &str = "mistakes";
const CLUSTER: &str = "clusters";
const TOPIC: &str = "topics";
const USER: &str = "users";
/// The name of the Cluster, the Topic and the User.
const NAME: &str = "demo";

/// A mistake: the changed part of the spec, a part of the expected message, and the spec that corrects it.
struct Mistake {
    plural: &'static str,
    spec: Value,
    expected: &'static str,
    correction: Value,
}

fn mistake(plural: &'static str, spec: Value, expected: &'static str, correction: Value) -> Mistake {
    Mistake { plural, spec, expected, correction }
}

fn volume(size: &str, class: Option<&str>) -> Value {
    json!({"storage": {"volumes": [{"id": 0, "size": size, "class": class}]}})
}

fn of_clusters() -> Vec<Mistake> {
    let config = |name: &str, value: Value| json!({"config": {name: value}});
    let listener = |port: u32| json!({"listeners": [{"name": "plain", "port": port, "type": "internal"}]});
    let none = |field: &str| json!({field: null});
    vec![
        mistake(CLUSTER, json!({"version": "9.9.9"}), "use a version of", json!({"version": product::VERSION})),
        mistake(CLUSTER, json!({"version": "latest"}), "spec.version", json!({"version": product::VERSION})),
        mistake(
            CLUSTER,
            json!({"image": "localhost/odradek-broker:none"}),
            "localhost/odradek-broker:none",
            none("image"),
        ),
        mistake(CLUSTER, config("no.such.setting", json!(1)), "no.such.setting", none("config")),
        mistake(CLUSTER, config("retention.ms", json!(1)), "use log.retention.ms", none("config")),
        mistake(CLUSTER, config("num.partitions", json!("many")), "invalid value \"many\"", none("config")),
        mistake(CLUSTER, config("listeners", json!("x")), "set by spec.listeners", none("config")),
        mistake(CLUSTER, config("min.insync.replicas", json!(5)), "more than spec.replicas", none("config")),
        mistake(CLUSTER, listener(9090), "ports 9090", listener(9092)),
        mistake(CLUSTER, json!({"replicas": 0}), "spec.replicas", json!({"replicas": 1})),
        mistake(CLUSTER, json!({"replicas": 201}), "spec.replicas", json!({"replicas": 1})),
        // The volumes of this size do not grow.
        mistake(
            CLUSTER,
            volume("2Gi", None),
            "a smaller spec.storage.volumes[0].size takes it back",
            volume("1Gi", None),
        ),
        mistake(CLUSTER, volume("512Mi", None), "the spec holds for new volumes", volume("1Gi", None)),
        mistake(CLUSTER, volume("1Gi", Some("fsat")), "instead of fsat", volume("1Gi", None)),
        mistake(CLUSTER, volume("none", None), "size must be a positive quantity", volume("1Gi", None)),
        mistake(CLUSTER, json!({"storage": {"type": "ephemeral"}}), "storage.type cannot change", json!({})),
        mistake(CLUSTER, json!({"resources": {"requests": {"cpu": "1000"}}}), "Insufficient cpu", none("resources")),
        mistake(
            CLUSTER,
            json!({"template": {"pod": {"nodeSelector": {"disk": "none"}}}}),
            "didn't match Pod's node affinity/selector",
            none("template"),
        ),
        mistake(
            CLUSTER,
            json!({"clusterCa": {"generate": false, "secretName": "none"}}),
            "Secret none",
            none("clusterCa"),
        ),
    ]
}

fn of_topics_and_users() -> Vec<Mistake> {
    let none = |field: &str| json!({field: null});
    let reference = |name: &str| json!({"clusterRef": {"name": name}});
    vec![
        mistake(TOPIC, json!({"partitions": 0}), "spec.partitions", json!({"partitions": 3})),
        mistake(TOPIC, json!({"partitions": 1}), "has 3, not 1, and keeps them", json!({"partitions": 3})),
        mistake(TOPIC, json!({"replicas": 5}), "5 brokers have to accept new replicas", json!({"replicas": 1})),
        mistake(TOPIC, json!({"config": {"retention.ms": "soon"}}), "retention.ms", none("config")),
        mistake(TOPIC, json!({"config": {"no.such": 1}}), "no.such", none("config")),
        mistake(TOPIC, reference("dmeo"), "clusterRef cannot change once the topic exists", json!({})),
        mistake(TOPIC, json!({"topicName": "odres"}), "topicName cannot change once the topic exists", json!({})),
        mistake(USER, reference("dmeo"), "clusterRef cannot change once the brokers know the user", json!({})),
        mistake(
            USER,
            json!({"authentication": {"type": "tls"}}),
            "listener",
            json!({"authentication": {"type": "oauth", "password": null}}),
        ),
        mistake(
            USER,
            json!({"authentication": {"validityDays": 9}}),
            "validityDays and renewalDays are for type tls",
            json!({"authentication": {"validityDays": null}}),
        ),
        mistake(USER, json!({"quotas": {"producerByteRate": 0}}), "producerByteRate", none("quotas")),
    ]
}

pub(crate) async fn every_mistake_can_be_corrected(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest(NAMESPACE, NAME, 1)).await?;
    cluster.apply(&product::topic_manifest(NAMESPACE, NAME, NAME, 3)).await?;
    cluster
        .apply(&format!(
            "apiVersion: odradek.dev/v1alpha1\nkind: User\nmetadata: {{name: {NAME}, namespace: {NAMESPACE}}}\n\
             spec: {{clusterRef: {{name: {NAME}}}, authentication: {{type: oauth}}}}\n"
        ))
        .await?;
    for plural in [CLUSTER, TOPIC, USER] {
        wait_until_ready(cluster, plural).await?;
    }
    let volume = product::object(cluster, NAMESPACE, "pvc", &format!("data-{NAME}-0")).await?;
    let mistakes: Vec<Mistake> = of_clusters().into_iter().chain(of_topics_and_users()).collect();
    ensure!(mistakes.len() >= 30, "only {} mistakes", mistakes.len());
    let mut faults = Vec::new();
    for mistake in &mistakes {
        let begun = Instant::now();
        if let Err(error) = make_and_correct(cluster, mistake).await {
            faults.push(format!("{} {}: {error:#}", mistake.plural, mistake.spec));
        }
        println!("  {} {}: {:.1} s", mistake.plural, mistake.spec, begun.elapsed().as_secs_f64());
    }
    ensure!(faults.is_empty(), "{} mistakes:\n{}", faults.len(), faults.join("\n"));
    let after = product::object(cluster, NAMESPACE, "pvc", &format!("data-{NAME}-0")).await?;
    ensure!(after["metadata"]["uid"] == volume["metadata"]["uid"], "the volume was replaced");
    Ok(())
}

async fn make_and_correct(cluster: &Cluster, mistake: &Mistake) -> Result<()> {
    match edit(cluster, mistake.plural, &mistake.spec).await {
        Err(refused) => {
            let refused = format!("{refused:#}");
            ensure!(refused.contains(mistake.expected), "refused with another message: {refused}");
        }
        Ok(()) => {
            until(&format!("{:?} is reported", mistake.expected), product::READY_TIMEOUT, async || {
                let object = object(cluster, mistake.plural).await?;
                let status = object["status"].to_string().replace("\\\"", "\"");
                ensure!(status.contains(mistake.expected), "the status is {}", object["status"]["conditions"]);
                Ok(())
            })
            .await?;
        }
    }
    edit(cluster, mistake.plural, &mistake.correction).await.context("the correction was refused")?;
    wait_until_ready(cluster, mistake.plural).await
}

async fn wait_until_ready(cluster: &Cluster, plural: &str) -> Result<()> {
    let kind = format!("{plural}.odradek.dev");
    product::wait_for_condition(cluster, NAMESPACE, &kind, NAME, "Ready", "True").await.map(drop)
}

async fn object(cluster: &Cluster, plural: &str) -> Result<Value> {
    product::object(cluster, NAMESPACE, &format!("{plural}.odradek.dev"), NAME).await
}

/// Changes the spec by a merge patch.
async fn edit(cluster: &Cluster, plural: &str, spec: &Value) -> Result<()> {
    let kind = GroupVersionKind::gvk("odradek.dev", "v1alpha1", "Any");
    let resource = ApiResource::from_gvk_with_plural(&kind, plural);
    let api: Api<DynamicObject> = Api::namespaced_with(cluster.client(), NAMESPACE, &resource);
    api.patch(NAME, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await?;
    Ok(())
}
