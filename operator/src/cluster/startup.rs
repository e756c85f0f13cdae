// SPDX-License-Identifier: Apache-2.0
//! Asks brokers that are starting what they are waiting for. Their private listener may not be open yet, so this module
//! reads the startup probe on their HTTP port.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use odradek_crds::names;
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::pod::{self, PodState, describe_startup};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Timeout for an answer. A broker without one is described by its pod alone.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of an answer, which has some 300 bytes.
const MAX_ANSWER: u64 = 4096;
/// Maximum number of brokers that are asked at a time. The status names few of them.
const MAX_BROKERS: usize = 16;

/// What the starting brokers wait for, as far as they answer.
pub(super) async fn read_progress(observed: &ObservedCluster) -> BTreeMap<i32, String> {
    let is_starting = |pod: &Pod| pod::state(Some(pod)) != PodState::Ready && pod.metadata.deletion_timestamp.is_none();
    let starting = observed.pods.iter().filter(|(_, pod)| is_starting(pod));
    let addresses = starting.filter_map(|(id, pod)| Some((*id, pod.status.as_ref()?.pod_ip.clone()?)));
    let questions = addresses.take(MAX_BROKERS).map(|(id, address)| async move {
        let body = tokio::time::timeout(ANSWER_TIMEOUT, get_startup(&address)).await.ok()?.ok()?;
        Some((id, describe_startup(&body)?))
    });
    join_all(questions).await.into_iter().flatten().collect()
}

async fn get_startup(address: &str) -> std::io::Result<String> {
    let port = u16::try_from(names::HTTP_PORT).unwrap_or_default();
    let mut stream = TcpStream::connect((address, port)).await?;
    stream.write_all(b"GET /startupz HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n").await?;
    let mut answer = Vec::new();
    stream.take(MAX_ANSWER).read_to_end(&mut answer).await?;
    let answer = String::from_utf8_lossy(&answer);
    Ok(answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default())
}
