// SPDX-License-Identifier: Apache-2.0
//! `manifests/connect/mysql.yaml`, in which only the Maven repository is replaced: a table is copied through a topic while its
//! rows change, workers and a broker fail, and the password changes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use odradek_client_tests::databases::{DatabaseServer, SqlSession};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::network::HOST;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::tools;
use odradek_e2e::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::connect_fixtures::{self, ROLLOUT_TIMEOUT, Repository, wait_until_ready, worker_pods};

const NAMESPACE: &str = "tables";
const CONNECT: &str = "etl";
const PASSWORDS: [&str; 2] = ["first-7f3a9c", "second-41be08"];
const CHANGE_INTERVAL: Duration = Duration::from_millis(250);

/// The permissions are those of docs/guides/connect.md.
const CONTENT: &str = "
CREATE DATABASE reports;
CREATE USER debezium;
GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO debezium;
GRANT ALL ON reports.* TO debezium;
CREATE TABLE orders (id INT PRIMARY KEY, item VARCHAR(50), quantity INT);
INSERT INTO orders VALUES (-1, 'from the snapshot', NULL);";

/// Both tables, and the Kubernetes that copies them.
struct Pipeline<'a> {
    cluster: &'a Cluster,
    sql: RefCell<SqlSession>,
    /// The highest id in the original. Each transaction adds three.
    written: Cell<i64>,
    /// The longest time without a new row in the copy, since the last report.
    pause: Cell<Duration>,
}

pub(crate) async fn connectors_copy_a_table_through_faults(cluster: &Cluster) -> Result<()> {
    let repository = Repository::start().await?;
    let maven = repository.add_folder("releases", &tools::built("connect-plugins")?)?;
    let mysql = DatabaseServer::start_mysql(&tools::built("mysql")?, HOST)?;
    let sql = RefCell::new(mysql.connect()?);
    let pipeline = Pipeline { cluster, sql, written: Cell::new(0), pause: Cell::default() };
    pipeline.query(CONTENT)?;
    connect_fixtures::prepare(cluster, NAMESPACE).await?;
    cluster.apply(&service_manifest(mysql.port())).await?;
    pipeline.set_password(PASSWORDS[0]).await?;
    connect_fixtures::apply_cluster(cluster, NAMESPACE, 3).await?;

    let sample = connect_fixtures::sample("connect/mysql.yaml", NAMESPACE)?;
    let applied = Instant::now();
    cluster.apply(&sample.replace("https://maven.example.com/releases", &maven)).await?;
    let first_row = async {
        until("the copy has a row", 2 * ROLLOUT_TIMEOUT, async || {
            ensure!(!pipeline.query("SHOW TABLES IN reports;")?.is_empty(), "there is no table");
            pipeline.compare()
        })
        .await?;
        println!("from kubectl apply to the first row: {:.1} s", applied.elapsed().as_secs_f64());
        anyhow::Ok(())
    };
    tokio::try_join!(first_row, pipeline.wait_until_ready())?;

    tokio::select! {
        outcome = pipeline.change_rows() => outcome?,
        outcome = pipeline.cause_faults() => outcome?,
    }
    let rows = until("both tables are equal", READY_TIMEOUT, async || pipeline.compare()).await?;
    println!("both tables have the same {rows} rows, after {} transactions", pipeline.written.get() / 3);
    for command in ["get odradek,events,pods -o yaml", "logs etl-connect-0"] {
        let shown = pipeline.kubectl(command).await?;
        ensure!(!PASSWORDS.iter().any(|password| shown.contains(password)), "kubectl {command} shows a password");
    }
    Ok(())
}

/// The Service `mysql`, for a port of this machine.
fn service_manifest(port: u16) -> String {
    format!(
        r"apiVersion: v1
kind: Service
metadata: {{name: mysql, namespace: {NAMESPACE}}}
spec: {{ports: [{{name: sql, port: 3306}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: mysql, namespace: {NAMESPACE}, labels: {{kubernetes.io/service-name: mysql}}}}
addressType: IPv4
ports: [{{name: sql, port: {port}}}]
endpoints: [{{addresses: [{HOST}]}}]
"
    )
}

impl Pipeline<'_> {
    fn query(&self, statements: &str) -> Result<Vec<String>> {
        self.sql.borrow_mut().run(statements)
    }

    async fn kubectl(&self, command: &str) -> Result<String> {
        self.cluster.kubectl(command.split(' ').chain(["--namespace", NAMESPACE])).await
    }

    /// Fails unless both tables are equal. Returns their number of rows.
    fn compare(&self) -> Result<usize> {
        let rows = |database| self.query(&format!("SELECT id, item, quantity FROM {database}.orders;"));
        let (original, copy) = (BTreeSet::from_iter(rows("shop")?), BTreeSet::from_iter(rows("reports")?));
        let different: Vec<_> = original.symmetric_difference(&copy).take(10).collect();
        ensure!(different.is_empty(), "only one table has {different:?}");
        Ok(original.len())
    }

    /// Inserts, updates and deletes rows until it is cancelled. Each transaction has a change that no later one hides.
    async fn change_rows(&self) -> Result<()> {
        let (mut highest, mut progressed) = (0_i64, Instant::now());
        loop {
            let id = self.written.get() + 3;
            let copied = self.query(&format!(
                "BEGIN; INSERT INTO orders VALUES ({id} - 2, 'deleted', 0), ({id} - 1, 'updated', 0), ({id}, 'größe', 1); \
                 UPDATE orders SET quantity = {id} WHERE id = {id} - 31; DELETE FROM orders WHERE id = {id} - 32; COMMIT; \
                 SELECT MAX(id) FROM reports.orders;"
            ))?;
            self.written.set(id);
            self.pause.set(self.pause.get().max(progressed.elapsed()));
            let copied = copied.concat().parse()?;
            if copied > highest {
                (highest, progressed) = (copied, Instant::now());
            }
            tokio::time::sleep(CHANGE_INTERVAL).await;
        }
    }

    async fn cause_faults(&self) -> Result<()> {
        self.report("no fault").await?;
        self.kill_worker_of("shop").await?;
        self.report("the worker of the source was killed").await?;

        let controller = product::controller(self.cluster, NAMESPACE, "demo").await?;
        let broker = product::broker_process(self.cluster, NAMESPACE, &format!("demo-{controller}-0")).await?;
        kill_process(broker, Signal::KILL)?;
        self.report("a broker was killed").await?;

        let old = self.workers().await?;
        self.kubectl("annotate connects.odradek.dev etl odradek.dev/restart=1").await?;
        self.wait_until_replaced(&old).await?;
        self.report("the workers were rolled").await?;

        for replicas in [3, 1] {
            self.kubectl(&format!("scale connects.odradek.dev etl --replicas {replicas}")).await?;
            until(&format!("there are {replicas} workers"), ROLLOUT_TIMEOUT, async || {
                let found = self.workers().await?.len();
                ensure!(found == replicas, "there are {found}");
                Ok(())
            })
            .await?;
            self.report(&format!("the workers were scaled to {replicas}")).await?;
        }

        let old = self.workers().await?;
        self.set_password(PASSWORDS[1]).await?;
        self.wait_until_replaced(&old).await?;
        self.report("the password has changed").await
    }

    /// Changes the password in the database, and then in the Secret.
    async fn set_password(&self, password: &str) -> Result<()> {
        self.query(&format!("ALTER USER debezium IDENTIFIED BY '{password}';"))?;
        let metadata = json!({"name": "mysql", "namespace": NAMESPACE});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": password}});
        self.cluster.apply(&secret.to_string()).await
    }

    /// Kills the worker that runs the first task of a connector, and waits until its container is ready again.
    async fn kill_worker_of(&self, connector: &str) -> Result<()> {
        let connector = product::object(self.cluster, NAMESPACE, "connectors.odradek.dev", connector).await?;
        let worker = connector["status"]["tasks"][0]["worker"].as_str().context("the task has no worker")?;
        let pod =
            async || product::object(self.cluster, NAMESPACE, "pod", worker.split('.').next().unwrap_or(worker)).await;
        let uid = pod().await?["metadata"]["uid"].take();
        let process = self.cluster.processes_in_pod(uid.as_str().unwrap_or_default(), "java").pop();
        kill_process(process.and_then(Pid::from_raw).context("the pod has no JVM")?, Signal::KILL)?;
        until("the worker is back", READY_TIMEOUT, async || {
            let container = pod().await?["status"]["containerStatuses"][0].take();
            ensure!(container["restartCount"] != 0 && container["ready"] == true, "its container is {container}");
            Ok(())
        })
        .await
    }

    /// The uids of the workers' pods.
    async fn workers(&self) -> Result<BTreeSet<String>> {
        Ok(worker_pods(self.cluster, NAMESPACE, CONNECT).await?.iter().filter_map(ResourceExt::uid).collect())
    }

    async fn wait_until_replaced(&self, old: &BTreeSet<String>) -> Result<()> {
        until("all workers are replaced", ROLLOUT_TIMEOUT, async || {
            let new = self.workers().await?;
            ensure!(new.len() == old.len() && new.is_disjoint(old), "the pods are {new:?}, and were {old:?}");
            Ok(())
        })
        .await
    }

    async fn wait_until_ready(&self) -> Result<()> {
        for (plural, name) in
            [("clusters", "demo"), ("connects", CONNECT), ("connectors", "shop"), ("connectors", "reports")]
        {
            wait_until_ready(self.cluster, NAMESPACE, plural, name).await?;
        }
        Ok(())
    }

    /// Waits until all resources are ready, and until the copy has all lasting rows up to some that are written after that.
    async fn report(&self, event: &str) -> Result<()> {
        self.wait_until_ready().await.with_context(|| event.to_owned())?;
        // Twenty more transactions reach all partitions.
        let last = self.written.get() + 60;
        until(&format!("{event}, and rows arrive"), READY_TIMEOUT, async || {
            let count = format!("SELECT COUNT(*) FROM reports.orders WHERE id % 3 = 0 AND id <= {last};");
            let missing = last / 3 - self.query(&count)?.concat().parse::<i64>()?;
            ensure!(missing == 0, "{missing} rows are missing");
            Ok(())
        })
        .await?;
        println!("{event}: the copy stood still for at most {:.1} s", self.pause.take().as_secs_f64());
        Ok(())
    }
}
