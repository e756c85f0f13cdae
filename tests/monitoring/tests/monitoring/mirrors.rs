// SPDX-License-Identifier: Apache-2.0
//! The dashboard and the alerts of mirrors, with two real clusters.

use anyhow::{Result, ensure};
use odradek_client_tests::native::{RecordingProducer, create_topic};
use odradek_harness::{DevBuilder, eventually, ports};
use serde_json::json;

use crate::prometheus::Prometheus;
use crate::{PATIENCE, dashboards, sources};

#[test]
#[ignore = "needs Prometheus: make test-all"]
fn the_dashboard_shows_a_mirror_that_raises_no_alert() -> Result<()> {
    let only_brokers = || DevBuilder::default().args(["--no-console", "--no-registry", "--no-rest-proxy"]);
    let source = only_brokers().start()?;
    let bootstrap = source.bootstrap();
    create_topic(&bootstrap, "orders", 1, &[])?;
    let producer = RecordingProducer::new(&bootstrap, &[])?;
    producer.send("orders", 0, b"key", b"value")?;
    producer.flush()?;

    let [http] = ports::free()?.map(|port| format!("127.0.0.1:{port}"));
    let _dev = only_brokers().args(["--http", &http, "--mirror", &bootstrap, "--mirror-topic", "orders"]).start()?;
    let labels = json!({"namespace": "shop", "odradek_cluster": "c"});
    let job = json!({"job_name": "odradek", "static_configs": [{"targets": [http], "labels": labels}]});
    let prometheus = Prometheus::start(&job, &sources::read(&sources::rules_path())?)?;
    eventually(PATIENCE, || dashboards::expect_data(&prometheus, "mirrors"))?;
    eventually(PATIENCE, || {
        prometheus.expect_data(r#"odradek_mirror_topics{state="Mirroring"} == 1"#)?;
        prometheus.expect_data("odradek_mirror_copied_bytes_total > 0")?;
        let alerts = prometheus.label_values(r#"ALERTS{mirror!=""}"#, "alertname")?;
        ensure!(alerts.is_empty(), "alerts: {alerts:?}");
        Ok(())
    })?;
    prometheus.check_rules()
}
