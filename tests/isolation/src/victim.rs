// SPDX-License-Identifier: Apache-2.0
//! The clients that must not notice an attack: what they do, and how long it takes.
//!
//! Each operation starts at fixed times, and its latency counts from the planned start. So an operation that blocks for
//! a second delays all that were planned for this second, as it would delay as many independent clients.

use crate::accounts::{Account, Endpoints, PASSWORD, VICTIM_GROUP, VICTIM_QUEUE, VICTIM_TOPIC};
use crate::connection::{Connection, connect};
use crate::tiered_topic::{TieredTopic, expect_offset};
use crate::worker::{FINAL_EPOCH, Worker};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use odradek_harness::{TIMEOUT, http};
use odradek_records::{BatchBuilder, BatchOptions, Compression};
use odradek_wire::messages::{
    AcknowledgeType, ApiVersionsRequest, CreatableTopic, CreateTopicsRequest, FetchPartition, FetchRequest, FetchTopic,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, PartitionProduceData, ProduceRequest,
    TopicProduceData,
};
use odradek_wire::{ErrorCode, Message as _};
use serde::Serialize;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Timeout of each step of an operation. Above all limits of the check, and short enough that a broker that does not
/// respond delays a run by seconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of requests on an open connection: 250 in 5 s, so the 99th percentile is the third-slowest.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Interval of logins, of remote reads, and of requests to the controller. Each costs the broker a millisecond or two.
const LOGIN_INTERVAL: Duration = Duration::from_millis(100);
/// The number of probes in a measurement.
const PROBES: u32 = 200;
/// The timeout of the pods' probes (`timeoutSeconds`).
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the victim's records.
const RECORD_BYTES: usize = 20_000;
/// The last version of Produce that names topics.
pub(crate) const PRODUCE_VERSION: i16 = 12;
/// The last version of Fetch that names topics.
pub(crate) const FETCH_VERSION: i16 = 12;
/// Operations before each measurement, so that it does not contain their first, slower use.
const WARM_UP: u32 = 3;
/// The victim visits these partitions in turn. A turn outlasts `remote.log.read.expiry.ms`, so each operation needs the store.
const TIERED_PARTITIONS: i32 = 128;

/// What a client does again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Operation {
    /// Requests the API versions on an open connection.
    ApiVersions,
    /// Writes 20 KB on an open connection.
    Produce,
    /// Reads the first records of its topic on an open connection, and must not be throttled.
    Fetch,
    /// Reads a batch that is only in the bucket, on an open connection.
    RemoteFetch,
    /// Searches by time for a record that is only in the bucket, on an open connection.
    RemoteSearch,
    /// Commits an offset on an open connection.
    OffsetCommit,
    /// Writes a job, and accepts it as a member of a share group in a new session: four requests on an open connection.
    Job,
    /// Asks the controller to create a topic that exists, on an open connection.
    CreateTopics,
    /// Logs in with SCRAM.
    ScramLogin,
    /// Logs in with PLAIN over TLS, with a password that the broker has verified before.
    PlainLogin,
    /// Connects with a client certificate.
    CertificateLogin,
    /// Logs in with the token of a person.
    PersonLogin,
    /// Posts the token of a ServiceAccount to `/token` and logs in with it, as librdkafka does.
    PodLogin,
    /// Sends the kubelet's liveness probe on a connection of its own.
    Livez,
}

/// What a check does with the latencies. In both cases no operation may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Latencies {
    /// They must be within their [`Limit`].
    Compared,
    /// For unoptimised builds and busy machines: each step has a generous timeout.
    Printed,
}

/// What an operation must achieve.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    /// The share of operations, in hundredths, to which `latency` applies. None may fail.
    pub(crate) percentile: u32,
    pub(crate) latency: Duration,
}

impl Operation {
    /// Those of a client that has logged in.
    pub(crate) const WITH_ACCOUNT: &[Self] = &[Self::ApiVersions, Self::Produce];
    /// Those of a client that also consumes, and needs a file descriptor for each login.
    pub(crate) const WITH_CONSUMER: &[Self] = &[Self::ApiVersions, Self::Produce, Self::Fetch, Self::ScramLogin];
    /// The operations of a client that reads both from the volume and from the bucket.
    pub(crate) const WITH_REMOTE_READS: &[Self] =
        &[Self::ApiVersions, Self::Produce, Self::Fetch, Self::RemoteFetch, Self::RemoteSearch];
    /// Those of a client that also uses a group coordinator.
    pub(crate) const WITH_GROUP: &[Self] = &[Self::ApiVersions, Self::Produce, Self::OffsetCommit];
    /// Those of a client that also has a share group.
    pub(crate) const WITH_QUEUE: &[Self] = &[Self::ApiVersions, Self::Produce, Self::OffsetCommit, Self::Job];
    /// Those of a client that also uses the controller.
    pub(crate) const WITH_CONTROLLER: &[Self] = &[Self::ApiVersions, Self::Produce, Self::CreateTopics];
    /// Streams groups use the controller for their internal topics.
    pub(crate) const WITH_GROUP_AND_CONTROLLER: &[Self] =
        &[Self::ApiVersions, Self::Produce, Self::OffsetCommit, Self::CreateTopics];
    /// The operations of a client that reads, and also makes changes. Its 20 audit lines each second exceed the rate of an account's
    /// reserve, which therefore lasts 26 s while another tenant floods the log with changes.
    pub(crate) const WITH_CONSUMER_AND_CONTROLLER: &[Self] =
        &[Self::ApiVersions, Self::Produce, Self::Fetch, Self::ScramLogin, Self::CreateTopics];
    /// The operations that an attack on the listeners for tokens could disturb.
    pub(crate) const WITH_TOKENS: &[Self] =
        &[Self::ApiVersions, Self::Produce, Self::ScramLogin, Self::PersonLogin, Self::PodLogin];
    /// Those that a client without an account could prevent.
    pub(crate) const WITHOUT_ACCOUNT: &[Self] =
        &[Self::Produce, Self::ScramLogin, Self::PlainLogin, Self::CertificateLogin, Self::Livez];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ApiVersions => "ApiVersions",
            Self::Produce => "Produce",
            Self::Fetch => "Fetch",
            Self::RemoteFetch => "remote Fetch",
            Self::RemoteSearch => "remote search",
            Self::OffsetCommit => "OffsetCommit",
            Self::Job => "job",
            Self::CreateTopics => "CreateTopics",
            Self::ScramLogin => "SCRAM login",
            Self::PlainLogin => "PLAIN login",
            Self::CertificateLogin => "TLS login",
            Self::PersonLogin => "person login",
            Self::PodLogin => "pod login",
            Self::Livez => "/livez",
        }
    }

    pub(crate) fn limit(self) -> Limit {
        match self {
            Self::ApiVersions | Self::Produce | Self::Fetch | Self::OffsetCommit => {
                Limit { percentile: 99, latency: Duration::from_millis(250) }
            }
            Self::Job
            | Self::CreateTopics
            | Self::ScramLogin
            | Self::PlainLogin
            | Self::CertificateLogin
            | Self::PersonLogin
            | Self::PodLogin
            | Self::RemoteFetch
            | Self::RemoteSearch => Limit { percentile: 99, latency: Duration::from_millis(500) },
            Self::Livez => Limit { percentile: 100, latency: PROBE_TIMEOUT },
        }
    }

    fn interval(self, duration: Duration) -> Duration {
        match self {
            Self::ApiVersions | Self::Produce | Self::Fetch | Self::OffsetCommit => REQUEST_INTERVAL,
            Self::Job
            | Self::CreateTopics
            | Self::ScramLogin
            | Self::PlainLogin
            | Self::CertificateLogin
            | Self::PersonLogin
            | Self::PodLogin
            | Self::RemoteFetch
            | Self::RemoteSearch => LOGIN_INTERVAL,
            Self::Livez => duration / PROBES,
        }
    }

    /// The operation as a function, which keeps its connection open if the operation does.
    fn client(self, endpoints: &Endpoints, latencies: Latencies) -> Result<Run> {
        let (timeout, probe_timeout) = match latencies {
            Latencies::Compared => (STEP_TIMEOUT, PROBE_TIMEOUT),
            Latencies::Printed => (TIMEOUT, TIMEOUT),
        };
        let endpoints = endpoints.clone();
        let scram = move || Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Victim, timeout);
        Ok(match self {
            Self::ApiVersions => on_open_connection(scram, request_versions),
            Self::Produce => {
                let records = batch(&vec![b'x'; RECORD_BYTES]);
                on_open_connection(scram, move |connection| produce(connection, VICTIM_TOPIC, 0, &records))
            }
            Self::Fetch => on_open_connection(scram, fetch_first_records),
            Self::RemoteFetch | Self::RemoteSearch => {
                let topic = TieredTopic {
                    name: format!("{VICTIM_TOPIC}-{self:?}").into(),
                    partitions: TIERED_PARTITIONS,
                    batches: 1,
                    batch_bytes: RECORD_BYTES,
                    compression: Compression::None,
                };
                topic.create(&mut scram()?, produce)?;
                let mut index = 0;
                on_open_connection(scram, move |connection| {
                    index = (index + 1) % TIERED_PARTITIONS;
                    if self == Self::RemoteFetch {
                        fetch_remote_batch(connection, &topic.fetch(index..index + 1, 0), timeout)
                    } else {
                        expect_offset(connection, &topic.list_offsets(index..index + 1, 1), 1)
                    }
                })
            }
            Self::OffsetCommit => {
                scram()?.with_coordinator(VICTIM_GROUP, false, commit_offset)?;
                on_open_connection(scram, commit_offset)
            }
            Self::Job => {
                let mut worker = Worker::join(&mut scram()?, VICTIM_QUEUE.into(), VICTIM_TOPIC, 1)?;
                on_open_connection(scram, move |connection| finish_job(connection, &mut worker, timeout))
            }
            Self::CreateTopics => on_open_connection(scram, create_existing_topic),
            Self::ScramLogin => Box::new(move || request_versions(&mut scram()?)),
            Self::PlainLogin => {
                let tls = endpoints.files.load()?;
                Box::new(move || {
                    let mut connection =
                        Connection::before_password(Ipv4Addr::LOCALHOST, endpoints.plain, &tls, timeout)?;
                    connection.password(Account::Victim.name(), PASSWORD)?;
                    request_versions(&mut connection)
                })
            }
            Self::CertificateLogin => {
                let tls = endpoints.files.load()?;
                Box::new(move || {
                    let stream = connect(Ipv4Addr::LOCALHOST, endpoints.certificates, timeout)?;
                    request_versions(&mut Connection::encrypted(stream, &tls)?)
                })
            }
            Self::PersonLogin => {
                let tokens = endpoints.tokens()?.clone();
                Box::new(move || request_versions(&mut tokens.log_in_person(&tokens.victim_person, timeout)?))
            }
            Self::PodLogin => {
                let (tokens, tls) = (endpoints.tokens()?.clone(), endpoints.files.load()?);
                Box::new(move || {
                    tokens.post_token(&tokens.victim_pod, &tls, timeout)?;
                    request_versions(&mut tokens.log_in_pod(&tokens.victim_pod, &tls, timeout)?)
                })
            }
            Self::Livez => Box::new(move || {
                let response = http::request(endpoints.http, probe_timeout, "GET", "/livez", "")?;
                ensure!(response.status == 200, "status {}", response.status);
                Ok(())
            }),
        })
    }
}

type Run = Box<dyn FnMut() -> Result<()> + Send>;

/// Calls `call` with a connection that stays open until a call fails.
fn on_open_connection(
    connect: impl Fn() -> Result<Connection> + Send + 'static,
    mut call: impl FnMut(&mut Connection) -> Result<()> + Send + 'static,
) -> Run {
    let mut open = None;
    Box::new(move || {
        let mut connection = match open.take() {
            Some(connection) => connection,
            None => connect()?,
        };
        call(&mut connection)?;
        open = Some(connection);
        Ok(())
    })
}

pub(crate) fn request_versions(connection: &mut Connection) -> Result<()> {
    let request = ApiVersionsRequest {
        client_software_name: "isolation".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let response = connection.call(&request, ApiVersionsRequest::MAX_VERSION)?;
    ensure!(response.error_code == 0, "ApiVersions: error {}", response.error_code);
    Ok(())
}

pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

/// A batch with one record.
pub(crate) fn batch(value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(now_ms(), None, Some(value), &[]);
    batch.build()
}

pub(crate) fn produce(connection: &mut Connection, topic: &str, index: i32, records: &Bytes) -> Result<()> {
    let partition = PartitionProduceData { index, records: Some(records.clone()) };
    let topic = TopicProduceData { name: topic.into(), partition_data: vec![partition], ..TopicProduceData::default() };
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..ProduceRequest::default() };
    let response = connection.call(&request, PRODUCE_VERSION)?;
    let errors = response.responses.iter().flat_map(|topic| &topic.partition_responses).map(|answer| answer.error_code);
    let errors: Vec<i16> = errors.collect();
    ensure!(errors == [0], "Produce: errors {errors:?}");
    Ok(())
}

/// Reads three of the records that [`Operation::Produce`] has written during its warm-up. That is more than a broker grants
/// once the memory for reads is used up.
fn fetch_first_records(connection: &mut Connection) -> Result<()> {
    let partitions = vec![FetchPartition { partition_max_bytes: 7 * RECORD_BYTES as i32 / 2, ..Default::default() }];
    let topics = vec![FetchTopic { topic: VICTIM_TOPIC.into(), partitions, ..FetchTopic::default() }];
    let response = connection.call(&FetchRequest { min_bytes: 1, topics, ..FetchRequest::default() }, FETCH_VERSION)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let bytes: usize = partitions.filter_map(|partition| Some(partition.records.as_ref()?.len())).sum();
    let throttle_ms = response.throttle_time_ms;
    ensure!(bytes > 3 * RECORD_BYTES && throttle_ms == 0, "Fetch: {bytes} bytes, and a throttle of {throttle_ms} ms");
    Ok(())
}

/// Repeats the request while the broker is loading the batch, as a consumer would.
fn fetch_remote_batch(connection: &mut Connection, request: &FetchRequest, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let response = connection.call(request, FETCH_VERSION)?;
        let partition =
            response.responses.iter().flat_map(|topic| &topic.partitions).next().context("Fetch: no partition")?;
        let (error, throttle_ms) = (partition.error_code, response.throttle_time_ms);
        ensure!(error == 0 && throttle_ms == 0, "Fetch: error {error}, and a throttle of {throttle_ms} ms");
        if partition.records.as_ref().is_some_and(|records| records.len() > RECORD_BYTES) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "Fetch: no records from the bucket within {timeout:?}");
    }
}

fn finish_job(connection: &mut Connection, worker: &mut Worker, timeout: Duration) -> Result<()> {
    produce(connection, VICTIM_TOPIC, 0, &batch(b"job"))?;
    worker.send_heartbeat(connection)?;
    worker.session_epoch = 0;
    let jobs = worker.fetch(connection, i32::MAX, timeout.as_millis() as i32 / 2)?;
    ensure!(!jobs.is_empty(), "ShareFetch: no job in time");
    worker.session_epoch = FINAL_EPOCH;
    worker.acknowledge(connection, &jobs, &[AcknowledgeType::Accept])
}

fn commit_offset(connection: &mut Connection) -> Result<()> {
    let topic = OffsetCommitRequestTopic {
        name: VICTIM_TOPIC.into(),
        partitions: vec![OffsetCommitRequestPartition::default()],
        ..OffsetCommitRequestTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id: VICTIM_GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let response = connection.call(&request, 8)?;
    let errors = response.topics.iter().flat_map(|topic| &topic.partitions).map(|answer| answer.error_code);
    let errors: Vec<i16> = errors.collect();
    ensure!(errors == [0], "OffsetCommit: errors {errors:?}");
    Ok(())
}

fn create_existing_topic(connection: &mut Connection) -> Result<()> {
    let topics = vec![CreatableTopic { name: VICTIM_TOPIC.into(), ..CreatableTopic::default() }];
    let request = CreateTopicsRequest { topics, ..CreateTopicsRequest::default() };
    let response = connection.call(&request, CreateTopicsRequest::MAX_VERSION)?;
    let errors: Vec<i16> = response.topics.iter().map(|topic| topic.error_code).collect();
    ensure!(errors == [ErrorCode::TopicAlreadyExists.code()], "CreateTopics: errors {errors:?}");
    Ok(())
}

/// A client that is ready for its measurement.
pub(crate) struct Victim {
    operation: Operation,
    run: Run,
}

/// The result of a measurement.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measured {
    pub(crate) operation: Operation,
    pub(crate) count: usize,
    /// The 99th percentile in milliseconds.
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
    pub(crate) failures: usize,
    /// Why the first failed operation did.
    pub(crate) first_failure: Option<String>,
    /// What exceeds the limit, for people.
    pub(crate) exceeded: Option<String>,
}

impl Victim {
    /// Performs the operation some times.
    ///
    /// # Errors
    /// It fails, although no attack is running.
    pub(crate) fn prepare(operation: Operation, endpoints: &Endpoints, latencies: Latencies) -> Result<Self> {
        let mut run = operation.client(endpoints, latencies)?;
        for _ in 0..WARM_UP {
            run().with_context(|| format!("{} before its measurement", operation.name()))?;
        }
        Ok(Self { operation, run })
    }

    /// Measures the victims at the same time.
    pub(crate) fn measure_all(victims: Vec<Self>, duration: Duration) -> Vec<Measured> {
        let running: Vec<_> =
            victims.into_iter().map(|victim| std::thread::spawn(move || victim.measure(duration))).collect();
        running.into_iter().map(|victim| victim.join().expect("a victim does not panic")).collect()
    }

    /// Performs the operation at fixed times for `duration`.
    pub(crate) fn measure(mut self, duration: Duration) -> Measured {
        let interval = self.operation.interval(duration);
        let start = Instant::now();
        let (mut latencies, mut failures, mut first_failure) = (Vec::new(), 0, None);
        let mut planned = start;
        while planned < start + duration {
            std::thread::sleep(planned.saturating_duration_since(Instant::now()));
            // If nothing works any more, the rest counts as failed without a try, which would take minutes.
            let is_hopeless = failures > 0 && start.elapsed() > duration + STEP_TIMEOUT;
            if is_hopeless {
                failures += 1;
            } else if let Err(error) = (self.run)() {
                failures += 1;
                first_failure.get_or_insert_with(|| format!("{error:#}"));
            }
            latencies.push(planned.elapsed());
            planned += interval;
        }
        Measured::new(self.operation, latencies, failures, first_failure)
    }
}

impl Measured {
    fn new(operation: Operation, mut latencies: Vec<Duration>, failures: usize, first_failure: Option<String>) -> Self {
        latencies.sort_unstable();
        let milliseconds = |percentile| percentile_of(&latencies, percentile).as_secs_f64() * 1e3;
        let Limit { percentile, latency } = operation.limit();
        let measured = percentile_of(&latencies, percentile);
        let exceeded = if let Some(failure) = &first_failure {
            Some(format!("{}: {failures} of {} failed: {failure}", operation.name(), latencies.len()))
        } else {
            (measured > latency).then(|| format!("{}: {measured:.0?}, at most {latency:?}", operation.name()))
        };
        Self {
            operation,
            count: latencies.len(),
            p99_ms: milliseconds(99),
            max_ms: milliseconds(100),
            failures,
            first_failure,
            exceeded,
        }
    }
}

/// The nearest rank of `sorted` values; zero if there are none.
fn percentile_of(sorted: &[Duration], percentile: u32) -> Duration {
    let rank = (sorted.len() * percentile as usize).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(operation: Operation, milliseconds: impl Iterator<Item = u64>, failures: usize) -> Measured {
        let latencies = milliseconds.map(Duration::from_millis).collect();
        Measured::new(operation, latencies, failures, (failures > 0).then(|| "closed".to_owned()))
    }

    #[test]
    fn the_99th_percentile_decides_about_requests_and_the_slowest_about_probes() {
        let one_slow = || (0..200).map(|number| if number < 2 { 9_000 } else { 1 });
        let requests = measured(Operation::Produce, one_slow(), 0);
        assert_eq!((requests.p99_ms, requests.max_ms, requests.exceeded), (1.0, 9_000.0, None));
        assert!(measured(Operation::Livez, one_slow(), 0).exceeded.is_some_and(|text| text.contains("/livez: 9s")));
        let three_slow = (0..200).map(|number| if number < 3 { 300 } else { 1 });
        assert!(measured(Operation::ApiVersions, three_slow, 0).exceeded.is_some());
        let failed = measured(Operation::Produce, one_slow(), 1).exceeded;
        assert_eq!(failed.as_deref(), Some("Produce: 1 of 200 failed: closed"));
    }

    #[test]
    fn an_operation_that_blocks_delays_those_planned_meanwhile() {
        let mut calls = 0;
        let run = Box::new(move || {
            calls += 1;
            if calls == 2 {
                std::thread::sleep(Duration::from_millis(300));
            }
            Ok(())
        });
        let measured = Victim { operation: Operation::Produce, run }.measure(Duration::from_secs(1));
        assert_eq!((measured.count, measured.failures), (50, 0));
        assert!(measured.p99_ms > 250.0, "{measured:?}");
    }
}
