// SPDX-License-Identifier: Apache-2.0
//! The worker of `odradek queue push`: takes a job only when it can post it, and renews its lock until the target responds.
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use odradek_assembly::signals::StopSignals;
use odradek_client::{AcknowledgeError, ClientConfig, Demand, Error, Receipt, ShareConsumer, Subject};
use odradek_http::{HttpClient, HttpError};
use odradek_wire::messages::AcknowledgeType;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::backoff::Backoff;
use super::target::Target;
use crate::output;

/// The wait for jobs, after which the state of the target counts again; and the pause after a failed connection.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The body of a response is read, so that its connection can be reused, and dropped.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// A lock is renewed after this part of its time, so that one renewal may fail.
const RENEWAL_PART: u32 = 3;
/// With these statuses a working target refuses one job.
const JOB_STATUSES: [u16; 5] = [400, 409, 413, 415, 422];

pub(super) struct Worker {
    pub(super) consumer: ShareConsumer,
    pub(super) config: watch::Receiver<ClientConfig>,
    pub(super) target: Target,
    pub(super) http: HttpClient,
    pub(super) timeout: Duration,
    pub(super) concurrency: usize,
    pub(super) state: State,
}

/// What the deliveries share with the loop that takes jobs.
#[derive(Default)]
pub(super) struct State {
    running: Cell<usize>,
    backoff: RefCell<Backoff>,
    is_reachable: Cell<bool>,
    is_stopping: Cell<bool>,
    changed: Notify,
}

struct Delivery {
    /// For messages.
    name: String,
    receipt: Receipt,
    lock_time: Duration,
    request: Request<Bytes>,
}

impl Worker {
    /// Ends after a signal or a permanent error of the brokers, when the running requests have ended.
    pub(super) async fn run(&self, stop: &mut StopSignals) -> Result<()> {
        let (mut deliveries, mut taking, mut end) = (FuturesUnordered::new(), pin!(self.take_jobs()), None);
        while end.is_none() || !deliveries.is_empty() {
            tokio::select! {
                taken = &mut taking, if end.is_none() => match taken {
                    Ok(jobs) if !jobs.is_empty() => {
                        deliveries.extend(jobs.into_iter().map(|job| self.deliver(job)));
                        taking.set(self.take_jobs());
                    }
                    last => end = Some(last.map(drop)),
                },
                Some(()) = deliveries.next() => {}
                _ = stop.requested() => {
                    if self.state.is_stopping.replace(true) {
                        bail!("interrupted; the running jobs are delivered again");
                    }
                    self.consumer.stop_fetching();
                    output::note(&format!("odradek: stopping after {}", output::count(deliveries.len(), "running job")));
                }
            }
            self.state.running.set(deliveries.len());
            self.state.changed.notify_one();
        }
        self.consumer.close().await;
        end.unwrap_or(Ok(()))
    }

    /// The result is empty only after a signal.
    async fn take_jobs(&self) -> Result<Vec<Delivery>> {
        let (state, mut deliveries) = (&self.state, Vec::new());
        while deliveries.is_empty() && !state.is_stopping.get() {
            let (free, next_job) = (self.concurrency - state.running.get(), state.backoff.borrow().next_job);
            let pause = next_job.and_then(|next| next.checked_duration_since(Instant::now()));
            if free == 0 || pause.is_some() {
                _ = timeout(pause.unwrap_or(self.timeout), state.changed.notified()).await;
                continue;
            }
            if !state.is_reachable.get() {
                tokio::select! {
                    () = self.await_target() => {}
                    () = async { while !state.is_stopping.get() { state.changed.notified().await } } => {}
                }
                continue;
            }
            self.consumer.set_config(self.config.borrow().clone());
            let max_jobs = if next_job.is_some() { 1 } else { free };
            let jobs =
                match self.consumer.receive(Demand { max_jobs, max_bytes: usize::MAX, wait: POLL_INTERVAL }).await {
                    Ok(jobs) => jobs,
                    Err(error)
                        if error.is_retriable()
                            || matches!(error, Error::Unreadable { subject: Subject::Partition(_), .. }) =>
                    {
                        output::note(&format!("odradek: cannot take jobs; retrying: {error}"));
                        sleep(POLL_INTERVAL).await;
                        continue;
                    }
                    Err(error) => return Err(error.into()),
                };
            let read = jobs.for_each(|job, record| {
                let name =
                    format!("job at offset {} of {}, attempt {}", record.offset, job.partition(), job.delivery_count);
                let request = self.target.request(job, &record);
                deliveries.push(Delivery { name, receipt: job.receipt, lock_time: job.lock_time(), request });
                state.backoff.borrow_mut().note_job(Instant::now());
                anyhow::Ok(())
            });
            read.await?;
            jobs.claim(deliveries.len());
        }
        Ok(deliveries)
    }

    async fn await_target(&self) {
        let mut has_failed = false;
        while let Err(error) = self.http.probe(&self.target.url).await {
            if !std::mem::replace(&mut has_failed, true) {
                output::note(&format!("odradek: taking no jobs until the target accepts connections: {error}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        if has_failed {
            output::note("odradek: the target accepts connections; taking jobs");
        }
        self.state.is_reachable.set(true);
    }

    async fn deliver(&self, job: Delivery) {
        let begun = Instant::now();
        let response = tokio::select! {
            response = self.post(&job.request) => response,
            never = self.renew_lock(&job) => match never {},
        };
        let status = response.as_ref().ok().map(Response::status);
        let outcome = if status.is_some_and(|status| status.is_success()) {
            self.state.backoff.take();
            AcknowledgeType::Accept
        } else {
            if !status.is_some_and(|status| JOB_STATUSES.contains(&status.as_u16())) {
                let asked = response.as_ref().ok().and_then(retry_after).unwrap_or_default();
                self.state.backoff.borrow_mut().note_failure(begun, asked, Instant::now());
            }
            let reason =
                response.map_or_else(|error| error.to_string(), |response| format!("status {}", response.status()));
            output::note(&format!("odradek: {}: {reason}; releasing it", job.name));
            AcknowledgeType::Release
        };
        if let Err(error) = self.acknowledge(&job, outcome).await {
            output::note(&format!("odradek: {} may be delivered again: {error}", job.name));
        }
    }

    /// Repeats a request that the target has not got, within the same attempt. After the timeout the job is left to the
    /// workers of other targets.
    async fn post(&self, request: &Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let begun = Instant::now();
        loop {
            let response = self.http.send(request.clone(), MAX_RESPONSE_BYTES).await;
            let Err(error) = &response else { return response };
            self.state.is_reachable.set(false);
            if error.was_sent() || self.state.is_stopping.get() || begun.elapsed() >= self.timeout {
                return response;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The request goes on without a lock, since the target may be half way through the job.
    async fn renew_lock(&self, job: &Delivery) -> Infallible {
        let mut lock_time = job.lock_time;
        loop {
            sleep(lock_time / RENEWAL_PART).await;
            match self.acknowledge(job, AcknowledgeType::Renew).await {
                Ok(renewed) => lock_time = renewed,
                Err(AcknowledgeError::Failed(error)) if error.is_retriable() => {}
                Err(error) => {
                    output::note(&format!("odradek: {}: cannot renew the lock: {error}", job.name));
                    break;
                }
            }
        }
        std::future::pending().await
    }

    async fn acknowledge(&self, job: &Delivery, outcome: AcknowledgeType) -> Result<Duration, AcknowledgeError> {
        // A job can outlast a certificate or a token.
        self.consumer.set_config(self.config.borrow().clone());
        self.consumer.acknowledge(&[(job.receipt, outcome)]).await.remove(0)
    }
}

fn retry_after(response: &Response<Bytes>) -> Option<Duration> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_secs)
}
