// SPDX-License-Identifier: Apache-2.0
//! Looks up the end offset of the log, and checks that the topic is still fit to store schemas.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odradek_client::{Error, PartitionClient};
use odradek_model::{MIRROR_SOURCE_SETTING, Offset};
use odradek_wire::ErrorCode;
use tokio::time::{Instant, sleep, timeout};

use super::state::{Log, Probe, Problem};
use crate::brokers::{Brokers, REQUEST_TIMEOUT, RETRY_BACKOFF, within};

/// Time between lookups that no request has asked for. They keep the metrics current.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between checks of the topic's settings. Brokers apply retention every 5 minutes.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(30);
/// The end of each message about lost records.
const AFTER_LOSS: &str = "new schemas could get ids that are in use; restore its records, then restart the registry";

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        if error.is_retriable() { Self::Unavailable(error.to_string()) } else { Self::Unusable(error.to_string()) }
    }
}

struct Monitor {
    log: Arc<Log>,
    brokers: Brokers,
    partition: PartitionClient,
    next_settings_check: Instant,
}

pub(super) async fn run(log: Arc<Log>, brokers: Brokers) {
    let partition = PartitionClient::new(log.partition.clone(), REQUEST_TIMEOUT);
    let mut monitor = Monitor { log: Arc::clone(&log), brokers, partition, next_settings_check: Instant::now() };
    let mut requests = log.requests.subscribe();
    drop(requests.wait_for(|requests| *requests > 0).await);
    loop {
        let request = *requests.borrow_and_update();
        let end = Box::pin(monitor.find_end()).await;
        let previous = log.probe.send_replace(Probe { request, end: end.clone() }).end;
        let topic = &log.partition.topic;
        match &end {
            Ok(_) if previous.is_err() => tracing::info!(%topic, "topic of the schemas is available"),
            Err(Problem::Unavailable(error)) if previous.is_ok() => {
                tracing::info!(%topic, error, "topic of the schemas is unavailable; retrying");
            }
            Err(Problem::Unusable(error)) if previous != end => {
                tracing::warn!(%topic, error, "cannot use the topic of the schemas; refusing writes");
            }
            _ => {}
        }
        if end.is_err() {
            sleep(RETRY_BACKOFF).await;
        }
        // Requests are waiting for the brokers, or get answers that may be old.
        if !matches!(end, Err(Problem::Unavailable(_))) {
            let _ = timeout(PROBE_INTERVAL, requests.changed()).await;
        }
    }
}

fn set_mirror_source(log: &Log, source: Option<&str>) {
    let topic = &log.partition.topic;
    match (log.mirror_source.send_replace(source.map(str::to_owned)), source) {
        (None, Some(source)) => tracing::info!(%topic, source, "topic of the schemas is mirrored; rejecting writes"),
        (Some(_), None) => tracing::info!(%topic, "topic of the schemas is no longer mirrored; accepting writes"),
        _ => {}
    }
}

impl Monitor {
    async fn find_end(&mut self) -> Result<Offset, Problem> {
        let lost = |cause: &str| Problem::Unusable(format!("{cause}, so {AFTER_LOSS}"));
        let log = &self.log;
        if let Some(cause) = log.loss.get() {
            return Err(lost(cause));
        }
        let client = self.brokers.client().await?;
        if log.cluster_id.get().is_none() {
            let id = client.metadata(Some(&[])).await?.cluster_id;
            log.cluster_id.get_or_init(|| id.map_or_default(String::from));
        }
        let topic = match self.partition.locate(client).await {
            // A broker with old metadata responds in the same way, so this problem can end.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return if log.topic_id.get().is_some() { Err(lost("it was deleted")) } else { Ok(0) };
            }
            found => found?,
        };
        let id = topic.topic_id.as_u128();
        if log.topic_id.get().is_some_and(|known| *known != id) {
            return Err(lost(log.loss.get_or_init(|| "it was deleted and created again".to_owned())));
        }
        if topic.partitions.len() != 1 {
            return Err(Problem::Unusable(format!("it has {} partitions, but must have one", topic.partitions.len())));
        }
        // A write right after a failover must not find that the topic is still mirrored.
        let is_stale = log.are_settings_stale.swap(false, Ordering::Relaxed) || log.mirror_source.borrow().is_some();
        if is_stale || Instant::now() >= self.next_settings_check {
            let settings =
                within(REQUEST_TIMEOUT, "DescribeConfigs", client.topic_settings(&log.partition.topic)).await?;
            let value_of = |name: &str| settings.iter().find(|setting| setting.name == name)?.value.as_deref();
            set_mirror_source(log, value_of(MIRROR_SOURCE_SETTING).filter(|source| !source.is_empty()));
            if value_of("cleanup.policy") != Some("compact") {
                return Err(Problem::Unusable("retention would delete schemas; set cleanup.policy=compact".to_owned()));
            }
            self.next_settings_check = Instant::now() + SETTINGS_INTERVAL;
        }
        log.topic_id.get_or_init(|| id);
        Ok(self.partition.end_offset(client).await?)
    }
}
