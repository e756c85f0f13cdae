// SPDX-License-Identifier: Apache-2.0
//! A namespace is deleted with all its volumes while applications work. The bucket, the Secrets that docs/guides/recovery.md
//! saves, and the files from Git bring it back. The applications continue with their old credentials. Then the namespace is
//! lost again, and the same files have to bring back the newer backup.

mod applications;
mod losses;
mod wrong_retention;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, Patch, PatchParams};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::wait::until;
use odradek_e2e::{network, product};
use odradek_harness::{StoreProgram, StoreServer};
use serde_json::{Value, json};

use self::applications::{Accounts, Applications, Logs};
pub(crate) use self::wrong_retention::a_wrong_retention_is_no_disaster;
use crate::connect_fixtures::{self, ROLLOUT_TIMEOUT, Repository, wait_until_ready};

const NAMESPACE: &str = "disaster";
const KIND: &str = "clusters.odradek.dev";
const NAME: &str = "shop";
const ACCESS_KEY: &str = "shopaccount";
const SECRET_KEY: &str = "shop0secret0key";
/// The lines of the file that the source connector reads. The last line is added while the cluster is lost.
const PRICES: [&str; 3] = ["apple=3", "pear=4", "quince=5"];
/// The contents of `disaster/resources.yaml`, by the plurals of their kinds.
const RESOURCES: [(&str, &[&str]); 6] = [
    ("clusters", &[NAME]),
    ("topics", &["orders", "counts", "jobs", "prices"]),
    ("groups", &["workers"]),
    ("users", &["producer", "counter", "worker", "auditor"]),
    ("connects", &["etl"]),
    ("connectors", &["jobs", "prices"]),
];
/// The producer uses two schemas for this number of records.
const RECORDS_PER_STEP: usize = 200;
/// Each consumer stores its position several times within this time.
const COMMIT_TIME: Duration = Duration::from_secs(5);
/// The heading in the guide.
const RESTORE: &str = "Restore a cluster";

pub(crate) async fn applications_continue_after_a_disaster(cluster: &Cluster) -> Result<()> {
    let store = StoreServer::start_on(StoreProgram::Minio, network::HOST.into())?;
    store.set_user(ACCESS_KEY, SECRET_KEY)?;
    let repository = Repository::start().await?;
    let resources = fill_in_resources(&store, &repository).await?;
    connect_fixtures::prepare(cluster, NAMESPACE).await?;
    deploy(cluster, &resources, &PRICES[..2]).await?;
    let original = wait_for_resources(cluster).await?;
    let old_id = original["status"]["clusterId"].as_str().context("the Cluster has no id")?;
    let guide = DocumentedCommands::new(cluster, "guides/recovery.md", NAMESPACE).await?;
    guide.run("Save the Secrets", 0).await?;

    let accounts = Accounts::read(cluster, NAMESPACE).await?;
    let mut before = Applications::start(cluster, NAMESPACE, &accounts).await?;
    wait_for_prices(&accounts, &PRICES[..2]).await?;
    let committed = before.work(&accounts, RECORDS_PER_STEP, None).await?;
    let reported_point = wait_for_backup(cluster, Timestamp::now() + COMMIT_TIME).await?;
    guide.run("Back up to a bucket", 0).await?;
    before.check_running()?;
    delete_namespace(cluster).await?;
    before.kill();
    let old_objects = objects_of(&store, old_id)?;

    let restored = apply_again(cluster, &guide, &resources).await?;
    let point = recovery_point(&restored, old_id, reported_point)?;
    let mut acknowledged = before.acknowledgements()?;
    let restored_logs = Logs::read(&accounts).await?;
    losses::report_records(&acknowledged, &restored_logs, point)?;
    losses::report_schemas(&acknowledged, accounts.count_schemas().await?, point)?;

    let mut after = Applications::start(cluster, NAMESPACE, &accounts).await?;
    // The new records have to pass the offsets that the consumers had reached, since an old position would skip them.
    let lost = acknowledged.iter().filter(|written| !restored_logs.contains(written)).count();
    let logs = after.work(&accounts, lost + RECORDS_PER_STEP, Some(&before)).await?;
    wait_for_prices(&accounts, &PRICES).await?;
    after.check_running()?;
    after.kill();

    let counts = accounts.consume("counts").await?;
    losses::report_repetitions(&after.deliveries(&counts, Some(&before))?, &committed)?;
    let (final_logs, new) = (Logs::read(&accounts).await?, after.acknowledgements()?);
    losses::report_counts(&counts, &logs, &final_logs)?;
    let kept = acknowledged.iter().filter(|written| restored_logs.contains(written));
    let missing = kept.chain(&new).find(|written| !final_logs.contains(written));
    ensure!(missing.is_none(), "the restored cluster has lost or changed {missing:?}");
    acknowledged.extend(new);
    losses::check_schema_ids(&acknowledged)?;
    ensure!(objects_of(&store, old_id)? == old_objects, "the objects of the lost cluster {old_id} have changed");

    // Nothing writes any more, so the second restore has to bring back exactly these records.
    let second_point = wait_for_backup(cluster, Timestamp::now() + COMMIT_TIME).await?;
    let second_logs = Logs::read(&accounts).await?;
    delete_namespace(cluster).await?;
    let third = apply_again(cluster, &guide, &resources).await?;
    recovery_point(&third, restored["status"]["clusterId"].as_str().context("the Cluster has no id")?, second_point)?;
    let newest = Logs::read(&accounts).await?;
    ensure!(newest.0 == second_logs.0, "the second restore has not brought back the newest records");
    println!("  the second restore has brought back all {} orders", newest.0["orders"].len());
    wait_for_prices(&accounts, &PRICES).await
}

/// Creates the namespace with the saved Secrets and the unchanged files, and returns the Cluster once all resources are ready.
async fn apply_again(cluster: &Cluster, guide: &DocumentedCommands, resources: &str) -> Result<Value> {
    let begun = Instant::now();
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    guide.run(RESTORE, 0).await?;
    deploy(cluster, resources, &PRICES).await?;
    // If the restore is blocked, the second wait ends much earlier than the guide's command, and says why.
    tokio::try_join!(
        guide.run(RESTORE, 1),
        product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Restored", "True")
    )?;
    println!("  the Cluster is restored after {:.1} s", begun.elapsed().as_secs_f64());
    let restored = wait_for_resources(cluster).await?;
    println!("  all resources are ready again after {:.1} s", begun.elapsed().as_secs_f64());
    Ok(restored)
}

async fn fill_in_resources(store: &StoreServer, repository: &Repository) -> Result<String> {
    let plugin = repository.file_connectors().await?;
    Ok(include_str!("disaster/resources.yaml")
        .replace("\nmetadata:\n", &format!("\nmetadata:\n  namespace: {NAMESPACE}\n"))
        .replace("STORE_URL", &format!("{}/kafka", store.url()))
        .replace("STORE_ENDPOINT", &store.endpoint())
        .replace("PLUGIN_URL", &plugin.url)
        .replace("PLUGIN_SHA256", &plugin.sha256))
}

/// Applies the team's own Secrets and all resources at once.
async fn deploy(cluster: &Cluster, resources: &str, prices: &[&str]) -> Result<()> {
    for (name, data) in [
        ("bucket", json!({"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY})),
        ("prices", json!({"lines": format!("{}\n", prices.join("\n"))})),
    ] {
        let metadata = json!({"name": name, "namespace": NAMESPACE});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
        cluster.apply(&secret.to_string()).await?;
    }
    cluster.apply(resources).await
}

/// Returns the Cluster when all resources are ready.
async fn wait_for_resources(cluster: &Cluster) -> Result<Value> {
    for (plural, names) in RESOURCES {
        for name in names {
            wait_until_ready(cluster, NAMESPACE, plural, name).await?;
        }
    }
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "SchemaRegistryReady", "True").await
}

/// A source connector that has lost its position would write the first lines again.
async fn wait_for_prices(accounts: &Accounts<'_>, expected: &[&str]) -> Result<()> {
    until("the source connector has written each line once", product::READY_TIMEOUT, async || {
        let lines: Vec<String> = accounts.consume("prices").await?.into_iter().map(|record| record.value).collect();
        ensure!(lines == expected, "the topic contains {lines:?}");
        Ok(())
    })
    .await
}

/// Waits until the backup of all topics has reached `wanted`, and returns the recovery point.
async fn wait_for_backup(cluster: &Cluster, wanted: Timestamp) -> Result<Timestamp> {
    let secrets = Api::<Secret>::namespaced(cluster.client(), NAMESPACE);
    until(&format!("the recovery point reaches {wanted}"), product::READY_TIMEOUT, async || {
        // The operator watches this Secret. A change of the Cluster itself would conflict with the write of its status.
        secrets.patch("bucket", &PatchParams::default(), &trigger_patch()).await?;
        let object = product::object(cluster, NAMESPACE, KIND, NAME).await?;
        let (backup, condition) = (&object["status"]["backup"], product::condition(&object, "BackedUp"));
        let is_complete =
            backup["unprotectedTopicCount"] == 0 && condition.as_ref().is_some_and(|found| found.0 == "True");
        let point = backup["recoveryPoint"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        point.filter(|point| is_complete && *point >= wanted).with_context(|| format!("{backup}, {condition:?}"))
    })
    .await
}

/// Changes an annotation every two seconds, so that the object's controller does not wait for its next round. The operator would
/// take 30 s, and the controller of namespaces half of the brokers' grace period.
fn trigger_patch() -> Patch<Value> {
    let round = (Timestamp::now().as_second() / 2).to_string();
    Patch::Merge(json!({"metadata": {"annotations": {"example.com/round": round}}}))
}

async fn delete_namespace(cluster: &Cluster) -> Result<()> {
    println!("  deleting the namespace at {:.0}", Timestamp::now());
    cluster.kubectl(["delete", "namespace", NAMESPACE, "--wait=false"]).await?;
    // A disaster leaves no time for an orderly stop, during which the worker would wait for brokers that are gone.
    cluster.kubectl(["delete", "pods", "--all", "--namespace", NAMESPACE, "--now", "--wait=false"]).await?;
    let namespaces = Api::<Namespace>::all(cluster.client());
    until("the namespace and its volumes are gone", ROLLOUT_TIMEOUT, async || {
        if let Some(namespace) = namespaces.get_opt(NAMESPACE).await? {
            namespaces.patch(NAMESPACE, &PatchParams::default(), &trigger_patch()).await?;
            bail!("the namespace has the status {}", json!(namespace.status));
        }
        for volume in Api::<PersistentVolume>::all(cluster.client()).list(&ListParams::default()).await? {
            let spec = json!(volume.spec);
            ensure!(spec["claimRef"]["namespace"] != NAMESPACE, "the volume of {} exists", spec["claimRef"]["name"]);
        }
        Ok(())
    })
    .await
}

/// The keys and sizes of a cluster's objects.
fn objects_of(store: &StoreServer, cluster_id: &str) -> Result<BTreeMap<String, u64>> {
    let mut objects = store.list(StoreServer::BUCKET)?;
    objects.retain(|key, _| key.contains(cluster_id));
    ensure!(!objects.is_empty(), "the bucket contains no object of the cluster {cluster_id}");
    Ok(objects)
}

/// The latest recovery point that either Cluster has reported. The restored snapshot may have none of its own, if a broker
/// became the controller during the deletion.
fn recovery_point(restored: &Value, old_id: &str, reported: Timestamp) -> Result<Timestamp> {
    let (status, _, message) = product::condition(restored, "Restored").context("no condition Restored")?;
    ensure!(status == "True" && message.contains(old_id), "the condition Restored is {status}: {message}");
    ensure!(restored["status"]["clusterId"] != old_id, "the restored Cluster has the id of the lost one");
    println!("  {message}; the lost Cluster had reported {reported}");
    let time = message.rsplit("recovery point is ").next().and_then(|rest| rest.split(';').next()).unwrap_or_default();
    if time == "unknown" {
        return Ok(reported);
    }
    Ok(time.parse::<Timestamp>().with_context(|| format!("no recovery point in {message:?}"))?.max(reported))
}
