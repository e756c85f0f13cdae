// SPDX-License-Identifier: Apache-2.0
//! The `receive` operation, which hands jobs to a caller.
//!
//! Jobs are claimed only once the response is complete and charged to the account's memory budget. If an error or a
//! disconnect happens before that, the next caller gets the jobs within the same delivery attempt.
//!
//! A job whose schema cannot be looked up at present is postponed, and the caller gets the jobs behind it.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use odradek_admin::records::{Lookup, Record, TopicMask};
use odradek_client::{Demand, Error, Jobs, Receipt, Reservation, Subject};
use odradek_model::TopicName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::receipt::QueueReceipt;
use super::table::{self, Queue};
use crate::call::{Call, Outcome, respond_counted};
use crate::error::{ApiError, JSON};
use crate::formats::{Converter, Output};
use crate::limits::{Budget, MAX_BODY_BYTES, MAX_RESPONSE_BYTES};
use crate::permissions::Permission;
use crate::replicas::ReplicaId;

/// With the default of 2,000 locks, 20 such callers can share a partition.
const MAX_JOBS: u32 = 100;
/// With 10 s for a failed broker, this stays below the 60 s after which load balancers commonly end a request.
const MAX_WAIT_MS: u32 = 30_000;
const DEFAULT_WAIT_MS: u32 = 1000;
/// The jobs of one response. A fetch has 1 MiB, which may be compressed.
const MAX_JOBS_BYTES: usize = 4 << 20;
/// The limit of Odradek's brokers.
const MAX_GROUP_BYTES: usize = 512;
/// How often a waiting caller gives its credentials to the consumer: about once for each round of fetches.
const CREDENTIAL_INTERVAL: Duration = Duration::from_millis(250);
/// No further job is converted after this time. Values with schemas can take that long, and so can an overloaded proxy.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ReceiveJobs {
    /// The topic with the jobs.
    #[schemars(regex(pattern = "^[a-zA-Z0-9._-]{1,249}$"))]
    topic: String,
    /// Maximum number of jobs to take, by default 1. The response may contain fewer even if more jobs are waiting.
    #[schemars(range(min = 1, max = MAX_JOBS))]
    max: Option<u32>,
    /// How long to wait for the first job, in milliseconds; by default 1000.
    #[schemars(range(max = MAX_WAIT_MS))]
    wait_ms: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ReceivedJobs {
    /// Empty if no job arrived within `wait_ms`.
    records: Vec<ReceivedJob>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ReceivedJob {
    #[serde(flatten)]
    record: Record,
    /// An opaque token that identifies this delivery. Pass it to `acknowledge`.
    receipt: String,
    /// How often the job has been delivered; 1 on the first delivery.
    delivery_count: i16,
    /// Milliseconds until the lock expires, unless it is renewed.
    lock_ms: u32,
}

pub(super) async fn handle(call: Call) -> Outcome {
    let (topic, demand) = validate(&call)?;
    Permission::ReadGroup(call.param("group").to_owned()).require(&call.caller).await?;
    Permission::ReadTopic(topic.clone()).require(&call.caller).await?;
    let poll = Arc::new(call.account.try_acquire(Budget::Polls, 1)?);
    let call = Arc::new(call);
    let queue = table::open(&call, &topic)?;
    let deadline = Instant::now() + demand.wait;
    let mut failure = None;
    loop {
        let jobs =
            take_jobs(&call, &queue, Demand { wait: deadline.saturating_duration_since(Instant::now()), ..demand })
                .await?;
        if jobs.as_slice().is_empty() {
            break;
        }
        // The task outlives a caller that disconnects during a lookup, or the jobs would not be postponed. It keeps the
        // permit, which limits the number of such tasks.
        let task = tokio::spawn({
            let (call, queue, topic, poll) = (Arc::clone(&call), Arc::clone(&queue), topic.clone(), Arc::clone(&poll));
            async move {
                let (mut jobs, converted) = convert(&call, &queue, &topic, jobs).await?;
                let postponed = queue.schemas.postpone(&queue.consumer, &mut jobs, &converted.undecoded).await;
                drop(poll);
                Ok::<_, ApiError>((jobs, converted, postponed))
            }
        });
        let (jobs, converted, postponed) = task.await.map_err(|error| ApiError::unavailable(error.to_string()))??;
        let Some(reason) = converted.failure.filter(|_| converted.count == 0) else {
            return respond(&call, jobs, converted.body, converted.count);
        };
        postponed.map_err(|error| ApiError::unavailable(format!("{reason}; {error}")))?;
        failure = Some(reason);
        if Instant::now() >= deadline {
            break;
        }
    }
    match failure {
        Some(reason) => Err(ApiError::unavailable(format!(
            "{reason}; the jobs that need this schema keep their attempts, so try again"
        ))),
        None => call.reply(&ReceivedJobs { records: Vec::new() }),
    }
}

async fn take_jobs(call: &Call, queue: &Queue, demand: Demand) -> Result<Jobs, ApiError> {
    // The callers of an account share the consumer, and the token of a later one may expire during this wait.
    let ended = async {
        while timeout(CREDENTIAL_INTERVAL, call.caller.ended()).await.is_err() && !call.caller.has_ended() {
            queue.consumer.set_config(call.caller.config());
        }
    };
    let jobs = tokio::select! {
        jobs = queue.consumer.receive(demand) => match jobs {
            Err(error @ Error::Unreadable { subject: Subject::Group(_), .. }) => return Err(ApiError::new(409, error)),
            Err(error @ Error::Unreadable { .. }) => return Err(ApiError::new(422, error)),
            Err(error @ Error::Security { .. }) if !call.caller.has_ended() => {
                return Err(ApiError::unavailable(format!("the queue's connection has failed: {error}")));
            }
            jobs => jobs?,
        },
        () = ended => Jobs::default(),
    };
    Ok(jobs)
}

async fn convert(
    call: &Call,
    queue: &Arc<Queue>,
    topic: &TopicName,
    jobs: Jobs,
) -> Result<(Jobs, Converted), ApiError> {
    let mask = Converter::new(call).mask(topic);
    let mut conversion =
        Conversion { jobs, mask, replica: call.proxy.replicas.own, queue: Arc::clone(queue), lookups: None };
    // At most twice: the second conversion starts no lookup.
    loop {
        let batch_bytes = conversion.jobs.batch_bytes();
        let work = move |reservation: &Reservation| (conversion.run(reservation), conversion);
        let converted;
        (converted, conversion) = call.account.compute_on_batch(&call.proxy.memory, batch_bytes, work).await?;
        let lookups = conversion.lookups.replace(Vec::new()).unwrap_or_default();
        if lookups.is_empty() {
            return Ok((conversion.jobs, converted?));
        }
        drop(converted);
        queue.schemas.load(&conversion.jobs, lookups).await;
    }
}

/// `body` contains the first `count` jobs.
fn respond(call: &Call, jobs: Jobs, body: Vec<u8>, count: usize) -> Outcome {
    if let Some(first) = jobs.as_slice().first().map(|job| job.receipt).filter(|_| count == 0) {
        // Other jobs pass it until its lock expires.
        jobs.claim(1);
        let message = format!(
            "the job at offset {} of partition {} is too large for the proxy, and has used an attempt; repeat the request for other jobs",
            first.offset, first.partition
        );
        return Err(ApiError::new(422, message));
    }
    let permit = call.account.try_acquire(Budget::Responses, body.len())?;
    jobs.claim(count);
    call.proxy.metrics.records_read.inc_by(count as u64);
    Ok(respond_counted(StatusCode::OK, JSON, body, permit))
}

fn validate(call: &Call) -> Result<(TopicName, Demand), ApiError> {
    let ReceiveJobs { topic, max, wait_ms } = call.json()?;
    let topic = TopicName::new(&topic).map_err(|error| ApiError::bad_request(format!("topic: {error}")))?;
    let (max, wait_ms) = (max.unwrap_or(1), wait_ms.unwrap_or(DEFAULT_WAIT_MS));
    let problem = if !(1..=MAX_JOBS).contains(&max) {
        format!("max must be from 1 to {MAX_JOBS}")
    } else if wait_ms > MAX_WAIT_MS {
        format!("waitMs must be at most {MAX_WAIT_MS}")
    } else if call.param("group").trim().is_empty() || call.param("group").len() > MAX_GROUP_BYTES {
        format!("the name of a queue must have 1 to {MAX_GROUP_BYTES} bytes, and not only spaces")
    } else {
        let wait = Duration::from_millis(wait_ms.into());
        return Ok((topic, Demand { max_jobs: max as usize, max_bytes: MAX_JOBS_BYTES, wait }));
    };
    Err(ApiError::bad_request(problem))
}

struct Conversion {
    jobs: Jobs,
    mask: TopicMask,
    replica: ReplicaId,
    queue: Arc<Queue>,
    /// The schemas that the first run has missed. `None` before it.
    lookups: Option<Vec<Lookup>>,
}

struct Converted {
    /// The JSON of [`ReceivedJobs`] with the first jobs that are not in `undecoded`.
    body: Vec<u8>,
    /// The number of jobs in `body`.
    count: usize,
    /// The jobs that can be decoded only later.
    undecoded: Vec<Receipt>,
    /// The reason for the first of them.
    failure: Option<String>,
}

impl Conversion {
    fn run(&mut self, reservation: &Reservation) -> Result<Converted, ApiError> {
        let (mut undecoded, mut failure) = (Vec::new(), None);
        let (is_first, begun) = (self.lookups.is_none(), Instant::now());
        let lookups = self.lookups.get_or_insert_default();
        let (mut body, mut count, mut is_full) = (br#"{"records":["#.to_vec(), 0, false);
        self.jobs.for_each_within(reservation, |job, record| {
            let record = self.queue.schemas.backdate(job, record);
            if is_first {
                lookups.extend(self.mask.load_schemas(&record));
            }
            is_full |= job.bytes > MAX_BODY_BYTES || (count > 0 && begun.elapsed() > CONVERSION_TIMEOUT);
            if is_full || !lookups.is_empty() {
                return Ok::<_, ApiError>(());
            }
            let record = self.mask.apply(record);
            if let Some(reason) = record.retriable_failure() {
                undecoded.push(job.receipt);
                failure.get_or_insert_with(|| reason.to_owned());
                return Ok(());
            }
            let decoded = Record::new(job.partition(), &record, usize::MAX);
            drop(record);
            let received = ReceivedJob {
                record: decoded,
                receipt: QueueReceipt { replica: self.replica, queue: self.queue.id, job: job.receipt }.to_string(),
                delivery_count: job.delivery_count,
                lock_ms: job.lock_time().as_millis() as u32,
            };
            let start = body.len();
            body.extend((count > 0).then_some(b','));
            is_full =
                serde_json::to_writer(Output { bytes: &mut body, max_length: MAX_RESPONSE_BYTES }, &received).is_err();
            if is_full {
                body.truncate(start);
            } else {
                count += 1;
            }
            Ok(())
        })?;
        body.extend(b"]}");
        Ok(Converted { body, count, undecoded, failure })
    }
}
