// SPDX-License-Identifier: Apache-2.0
//! Asks brokers that are starting what they are waiting for. Their private listener may not be open yet, so this module
//! reads the startup probe on their HTTP port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use hyper::body::Bytes;
use k8s_openapi::api::core::v1::Pod;
use odradek_crds::names;
use odradek_http::{HttpClient, Request};
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::pod::{self, PodState, describe_startup};

/// Timeout for an answer. A broker without one is described by its pod alone.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of an answer, which has some 300 bytes.
const MAX_ANSWER: usize = 4096;
/// Maximum number of brokers that are asked at a time. The status names few of them.
const MAX_BROKERS: usize = 16;

/// What the starting brokers wait for, as far as they answer.
pub(super) async fn read_progress(observed: &ObservedCluster) -> BTreeMap<i32, String> {
    let is_starting = |pod: &Pod| pod::state(Some(pod)) != PodState::Ready && pod.metadata.deletion_timestamp.is_none();
    let starting = observed.pods.iter().filter(|(_, pod)| is_starting(pod));
    let addresses = starting.filter_map(|(id, pod)| Some((*id, pod.status.as_ref()?.pod_ip.clone()?)));
    let questions = addresses.take(MAX_BROKERS).map(|(id, address)| async move {
        let body = get_from_pod(&address, "/startupz", MAX_ANSWER).await?;
        Some((id, describe_startup(&body)?))
    });
    join_all(questions).await.into_iter().flatten().collect()
}

/// The body of a response on the port for probes and metrics, whatever its status.
pub(super) async fn get_from_pod(pod_ip: &str, path: &str, max_bytes: usize) -> Option<String> {
    let address = SocketAddr::new(pod_ip.parse().ok()?, u16::try_from(names::HTTP_PORT).ok()?);
    let request = Request::get(format!("http://{address}{path}")).body(Bytes::new()).ok()?;
    let answer = HttpClient::direct(None, ANSWER_TIMEOUT).send(request, max_bytes).await.ok()?;
    Some(String::from_utf8_lossy(answer.body()).into_owned())
}
