// SPDX-License-Identifier: Apache-2.0
//! `spec.restProxy`, with `manifests/rest-proxy.yaml`: curl writes and reads with the Secret of a User alone, through a rolling
//! restart of the proxies. From the first write on, no request is repeated, and none may fail.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::tools;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

use crate::http_services;

const NAMESPACE: &str = "http";
const NAME: &str = "web";
const USER: &str = "clicks-app";
const INSTANCE: &str = "/consumers/clicks-app/instances/reader";
/// A login in a build for tests takes seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn curl_uses_the_rest_proxy_through_a_restart(cluster: &Cluster) -> Result<()> {
    cluster.apply(&http_services::prepare_sample(cluster, NAMESPACE, "rest-proxy").await?).await?;
    for (kind, name, condition) in
        [("users", USER, "Ready"), ("topics", "clicks", "Ready"), ("clusters", NAME, "RestProxyReady")]
    {
        product::wait_for_condition(cluster, NAMESPACE, &format!("{kind}.odradek.dev"), name, condition, "True")
            .await?;
    }
    let clients = Clients::of_user(cluster, NAMESPACE, USER).await?;
    // The Service gets its endpoints shortly after the pods are ready.
    until("the proxy answers", READY_TIMEOUT, async || curl(&clients, "/topics/clicks", &[], 200).await).await?;
    curl(&clients, "/topics/clicks", &["--header", "Authorization:"], 401).await?;
    curl(&clients, "/api/v1/topics/salaries/records", &["--json", "1"], 403).await?;
    let settings = r#"{"name": "reader", "format": "json", "auto.offset.reset": "earliest"}"#;
    curl(&clients, "/consumers/clicks-app", &["--json", settings], 200).await?;
    curl(&clients, &format!("{INSTANCE}/subscription"), &["--json", r#"{"topics": ["clicks"]}"#], 204).await?;
    write_and_read(&clients, 0).await?;

    let is_restarted = AtomicBool::new(false);
    let restart = async {
        http_services::restart(cluster, NAMESPACE, NAME, "rest-proxy").await?;
        is_restarted.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let load = async {
        let mut next = 1;
        while !is_restarted.load(Ordering::Relaxed) {
            write_and_read(&clients, next).await.with_context(|| format!("record {next}"))?;
            next += 1;
        }
        anyhow::Ok(next)
    };
    let (last, ()) = tokio::try_join!(load, restart)?;
    ensure!(last > 2, "curl has worked only before and after the restart");
    write_and_read(&clients, last).await?;
    let stored = clients.read_all("clicks").await?;
    ensure!(stored.iter().cloned().eq((0..=last).map(|number| number.to_string())), "kcat reads {stored:?}");
    Ok(())
}

/// Writes the record whose value and offset are `number`. Reads it by its offset, and with the consumer instance.
async fn write_and_read(clients: &Clients<'_>, number: u32) -> Result<()> {
    curl(clients, "/api/v1/topics/clicks/records", &["--json", &number.to_string()], 200).await?;
    let read = curl(clients, &format!("/api/v1/topics/clicks/partitions/0/records?from={number}"), &[], 200).await?;
    ensure!(read["records"][0]["offset"] == number, "the proxy returns {read}");
    let begun = Instant::now();
    loop {
        // After a takeover, earlier records may come again.
        let polled = curl(clients, &format!("{INSTANCE}/records"), &[], 200).await?;
        if polled.as_array().into_iter().flatten().any(|record| record["value"] == number) {
            return Ok(());
        }
        ensure!(begun.elapsed() < REQUEST_TIMEOUT, "the consumer instance does not deliver the record");
    }
}

/// The body of the response, which must have this status.
async fn curl(clients: &Clients<'_>, path: &str, options: &[&str], status: u16) -> Result<Value> {
    let mut curl = clients.command(tools::system("curl")?)?;
    curl.args(["--config", "curl.conf", "--silent", "--show-error", "--noproxy", "*", "--write-out", "%{http_code}"]);
    curl.args(["--connect-timeout", "10"]).args(options).arg(clients.file("rest-proxy-url")? + path);
    let response = output(curl, REQUEST_TIMEOUT).await?;
    let body = response.strip_suffix(&status.to_string());
    let body = body.with_context(|| format!("{path}: expected status {status} at the end of {response}"))?;
    Ok(if body.is_empty() { json!(null) } else { serde_json::from_str(body)? })
}
