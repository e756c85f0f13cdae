// SPDX-License-Identifier: Apache-2.0
//! `odradek connector offsets`: calls the REST API of a worker (KIP-875) on the loopback address of its pod.
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use clap::Args;
use http::{Method, Request, StatusCode};
use odradek_crds::names::CONNECT_LOCAL_PORT;
use odradek_http::HttpClient;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::kubectl::{Kind, KubectlOptions, Object, PortForward};
use crate::output::{self, Output, UsageError};

/// Size of all offsets: 100,000 partitions of MirrorMaker with 300 bytes each.
const MAX_BYTES: usize = 32 << 20;
/// A worker responds with an error after 90 s (`RestServer`).
const TIMEOUT: Duration = Duration::from_secs(100);
/// Requests during a rebalance of the workers, one each second. It takes up to 5 s to stop their tasks.
const MAX_ATTEMPTS: usize = 10;
/// Pods that are tried. The status can still list one that a rollout has just removed.
const MAX_PODS: usize = 2;

pub(super) const EXAMPLES: &str = "\
Examples:
  odradek connector offsets orders --output json > offsets.json

  While spec.state of the Connector is Stopped:
    odradek connector offsets orders --set offsets.json
    odradek connector offsets orders --reset --yes";

#[derive(Debug, Args)]
pub(super) struct OffsetArguments {
    /// Name of the Connector.
    connector: String,
    /// Set the offsets from this file, in the format of --output json; - is the standard input. Other partitions keep
    /// their offsets.
    #[arg(long, value_name = "FILE", conflicts_with = "reset")]
    set: Option<PathBuf>,
    /// Delete all offsets, so that the connector starts like a new one.
    #[arg(long)]
    reset: bool,
    /// Do not ask for a confirmation of --reset.
    #[arg(short, long)]
    yes: bool,
}

/// `ConnectorOffsets` of Kafka.
#[derive(Deserialize, Serialize)]
struct Offsets {
    offsets: Vec<Offset>,
}

#[derive(Deserialize, Serialize)]
struct Offset {
    partition: Value,
    /// Null deletes the offset. A missing or misspelled field must not, so it is required.
    #[serde(deserialize_with = "Option::deserialize")]
    offset: Option<Map<String, Value>>,
}

pub(super) async fn run(arguments: &OffsetArguments, kubectl: &KubectlOptions, format: Output) -> Result<()> {
    let new = arguments.set.as_deref().map(read).transpose()?;
    let object = Object::new(Kind::Connector, &arguments.connector);
    let resource: Value = kubectl.get(&object).await?;
    // The name in the spec can be that of a connector which belongs to another resource.
    let name = resource["status"]["connectorName"].as_str().with_context(|| {
        format!("the workers do not have {object}; `{}` shows why", kubectl.command("connector describe", &object.name))
    })?;
    ensure!(
        resource["spec"]["state"] == "Stopped" || (new.is_none() && !arguments.reset),
        "cannot change the offsets of {object} unless it is stopped; set spec.state to Stopped, and wait until it is ready"
    );
    if arguments.reset {
        output::confirm(&format!("Delete all offsets of {object}?"), arguments.yes)?;
    }
    let connect = Object::new(Kind::Connect, resource["spec"]["connectRef"]["name"].as_str().unwrap_or_default());
    let forward = reach_worker(kubectl, &connect).await?;
    let url = format!("http://{}/connectors/{}/offsets", forward.address, utf8_percent_encode(name, NON_ALPHANUMERIC));
    let change = match new {
        // The workers refuse an empty list, which is what a connector without offsets prints.
        Some(new) if !new.offsets.is_empty() => Some((Method::PATCH, serde_json::to_vec(&new)?.into())),
        _ => arguments.reset.then(|| (Method::DELETE, Bytes::new())),
    };
    if let Some((method, body)) = change {
        let response = call(method, &url, body).await.with_context(|| {
            format!("the change of the offsets of {object} has failed; read them before you start it")
        })?;
        // It says whether the connector may also keep offsets in another system.
        output::note(response["message"].as_str().unwrap_or("The offsets have changed."));
    }
    let response = call(Method::GET, &url, Bytes::new()).await;
    let offsets: Offsets = response
        .and_then(|response| serde_json::from_value(response).context("unexpected response of the worker"))
        .with_context(|| format!("cannot read the offsets of {object}"))?;
    output::print_result(format, &offsets, |Offsets { offsets }| {
        let mut rows: Vec<_> =
            offsets.iter().map(|one| [one.partition.to_string(), json!(one.offset).to_string()]).collect();
        rows.sort();
        output::table(["PARTITION", "OFFSET"], rows)
    })
}

fn read(path: &Path) -> Result<Offsets, UsageError> {
    let parse = || -> Result<Offsets> {
        let source: Box<dyn Read> =
            if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
        let mut bytes = Vec::new();
        source.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        ensure!(bytes.len() <= MAX_BYTES, "more than {} MiB; set the offsets in parts", MAX_BYTES >> 20);
        serde_json::from_slice(&bytes).map_err(|error| anyhow!("{error}; use the format of --output json"))
    };
    parse().map_err(|error| UsageError(format!("--set {}: {error}", path.display())))
}

/// Each worker forwards changes to the leader.
async fn reach_worker(kubectl: &KubectlOptions, connect: &Object) -> Result<PortForward> {
    let resource: Value = kubectl.get(connect).await?;
    let mut error =
        anyhow!("{connect} has no ready worker; `{}` shows why", kubectl.command("status", &connect.argument()));
    for pod in resource["status"]["readyPods"].as_array().into_iter().flatten().filter_map(Value::as_str).take(MAX_PODS)
    {
        match kubectl.port_forward(pod, CONNECT_LOCAL_PORT).await {
            Ok(forward) => return Ok(forward),
            Err(failure) => error = failure,
        }
    }
    Err(error)
}

async fn call(method: Method, url: &str, body: Bytes) -> Result<Value> {
    let request = Request::builder().method(method).uri(url).header("content-type", "application/json").body(body)?;
    let client = HttpClient::direct(None, TIMEOUT);
    for _ in 0..MAX_ATTEMPTS {
        let response = client.send(request.clone(), MAX_BYTES).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        match response.status() {
            status if status.is_success() => return Ok(body),
            StatusCode::CONFLICT => tokio::time::sleep(Duration::from_secs(1)).await,
            status => {
                bail!("the worker responded with {status}: {:.1000}", body["message"].as_str().unwrap_or("see its log"))
            }
        }
    }
    bail!("the workers are rebalancing; try again later")
}
