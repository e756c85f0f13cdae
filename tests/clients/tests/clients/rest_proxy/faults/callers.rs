// SPDX-License-Identifier: Apache-2.0
//! Callers that follow `docs/http.md`, and record what they see. A broken connection, 429, and 502 to 504 are passing
//! failures. Any other unexpected status, such as that of the code 40403, is an error.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::{HttpConnection, ProxyApi, TIMEOUT, eventually};
use serde_json::{Value, json};

use super::checkers::{Acknowledged, Seen};

pub(super) const TOPIC: &str = "numbers";
pub(super) const QUEUE: &str = "workers";
/// Longer than the proxy retries a write.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// The records of a reader or a group, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct History(Mutex<Vec<Seen>>);

impl History {
    pub(super) fn seen(&self) -> Vec<Seen> {
        self.0.lock().expect("no caller panics").clone()
    }

    /// The offset behind the highest record of each partition.
    pub(super) fn positions(&self, starts: &[usize]) -> Vec<usize> {
        let mut positions = starts.to_vec();
        for record in self.seen() {
            positions[record.partition] = positions[record.partition].max(record.offset + 1);
        }
        positions
    }

    fn add(&self, record: &Value) -> Result<()> {
        let value = record["value"].as_u64().or_else(|| record["value"].as_str()?.parse().ok());
        let ((partition, offset), value) = place(record).zip(value).with_context(|| format!("no record: {record}"))?;
        self.0.lock().expect("no caller panics").push(Seen { partition, offset, value });
        Ok(())
    }
}

fn place(record: &Value) -> Option<(usize, usize)> {
    let partition = record["partition"].as_u64().or(record["partition_id"].as_u64())?;
    Some((partition as usize, record["offset"].as_u64()? as usize))
}

/// The body of a response with a success or one of the `tolerated` statuses. `None` after a passing failure.
fn attempt(api: &ProxyApi, request: &str, body: &str, tolerated: &[u16]) -> Result<Option<Value>> {
    let Ok(response) = api.with_timeout(REQUEST_TIMEOUT).send(request, body) else { return Ok(None) };
    match response.status {
        429 | 502..=504 => Ok(None),
        status if matches!(status, 200 | 204) || tolerated.contains(&status) => Ok(Some(response.json())),
        status => bail!("{request}: {status} {}", response.body),
    }
}

/// Repeats a request after passing failures.
fn repeat(api: &ProxyApi, request: &str, body: &Value, tolerated: &[u16]) -> Result<Value> {
    let once = || attempt(api, request, &body.to_string(), tolerated).transpose();
    eventually(TIMEOUT, || once().with_context(|| format!("{request} keeps failing")))?
}

/// Writes increasing numbers. It repeats none, so that a duplicate is the proxy's.
#[derive(Debug)]
pub(super) struct Writer {
    next: u64,
    pub(super) acknowledged: Vec<Acknowledged>,
    pub(super) failures: usize,
}

impl Writer {
    pub(super) fn new(number: u64) -> Self {
        Self { next: number * 1_000_000, acknowledged: Vec::new(), failures: 0 }
    }

    /// Writes one record to each of the first partitions, with v2. A response with a `tolerated` status is a failure.
    pub(super) fn write_to(&mut self, api: &ProxyApi, partitions: usize, tolerated: &[u16]) -> Result<()> {
        let record = |(partition, value): (usize, u64)| json!({"partition": partition, "value": value});
        let body = json!({"records": (0..partitions).zip(self.next..).map(record).collect::<Vec<_>>()});
        let response = attempt(api, &format!("POST /topics/{TOPIC}"), &body.to_string(), tolerated)?;
        self.note(partitions, response.filter(|body| tolerated.is_empty() || body["error_code"].is_null()).as_ref());
        Ok(())
    }

    /// Writes with v2, v3, a plain body and NDJSON in turn.
    pub(super) fn step(&mut self, api: &ProxyApi, partitions: usize, turn: usize) -> Result<()> {
        let (value, own) = (self.next, format!("POST /api/v1/topics/{TOPIC}/records"));
        let (records, response) = match turn % 4 {
            0 => return self.write_to(api, partitions, &[]),
            1 => {
                let body = json!({"value": {"type": "JSON", "data": value}}).to_string();
                (1, attempt(api, &format!("POST /v3/clusters/any/topics/{TOPIC}/records"), &body, &[])?)
            }
            2 => (1, attempt(api, &format!("{own}?key={value}"), &value.to_string(), &[])?),
            _ => (2, attempt(&api.with_type("application/x-ndjson"), &own, &format!("{value}\n{}\n", value + 1), &[])?),
        };
        self.note(records, response.as_ref());
        Ok(())
    }

    fn note(&mut self, records: usize, response: Option<&Value>) {
        self.failures += usize::from(response.is_none());
        for index in 0..records {
            let reported = |body: &Value| [&body["offsets"][index], body].into_iter().find_map(place);
            self.acknowledged.extend(response.map(|body| (self.next, reported(body))));
            self.next += 1;
        }
    }
}

/// Reads server-sent events from the beginning, and resumes as `EventSource` does.
#[derive(Debug, Default)]
pub(super) struct Stream {
    connection: Option<HttpConnection>,
    last_id: Option<String>,
}

impl Stream {
    /// Connects, or reads one event. False if there is no connection afterwards.
    pub(super) fn step(&mut self, api: &ProxyApi, history: &History) -> Result<bool> {
        /// A silent stream is opened again, which lets its thread notice the end of the run.
        const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
        let Some(mut connection) = self.connection.take() else {
            let mut api = api.with_timeout(SILENCE_TIMEOUT);
            if let Some(id) = &self.last_id {
                api = api.with_header(&format!("Last-Event-ID: {id}"));
            }
            self.connection = api.events(&format!("/api/v1/topics/{TOPIC}/events?from=beginning")).ok();
            return Ok(self.connection.is_some());
        };
        let Ok(Some(event)) = connection.read_event() else { return Ok(false) };
        let data: Value = serde_json::from_str(&event.data)?;
        match event.name.as_deref() {
            None => history.add(&data)?,
            Some("position") => {}
            Some("problem") if data["status"] == 503 => {}
            _ => bail!("unexpected {event:?}"),
        }
        (self.connection, self.last_id) = (Some(connection), event.id.or(self.last_id.take()));
        Ok(true)
    }
}

/// A consumer instance of v2.
#[derive(Debug)]
pub(super) struct Instance {
    path: String,
}

impl Instance {
    pub(super) fn subscribe(api: &ProxyApi, group: &str, name: &str, reset: &str, auto_commit: bool) -> Result<Self> {
        let settings =
            json!({"name": name, "format": "json", "auto.offset.reset": reset, "auto.commit.enable": auto_commit});
        // 409: an attempt without a response has created it.
        repeat(api, &format!("POST /consumers/{group}"), &settings, &[409])?;
        let path = format!("/consumers/{group}/instances/{name}");
        repeat(api, &format!("POST {path}/subscription"), &json!({"topics": [TOPIC]}), &[])?;
        Ok(Self { path })
    }

    /// Polls once. `None` after a passing failure.
    pub(super) fn poll(&self, api: &ProxyApi, history: &History) -> Result<Option<Vec<Value>>> {
        let request = format!("GET {}/records?timeout=500", self.path);
        let Some(body) = attempt(api, &request, "", &[])? else { return Ok(None) };
        let records: Vec<Value> = serde_json::from_value(body)?;
        records.iter().try_for_each(|record| history.add(record))?;
        Ok(Some(records))
    }

    /// Polls and commits by hand, or seeks back after a failed poll. In some turns the network loses the response.
    pub(super) fn step(&self, api: &ProxyApi, history: &History, starts: &[usize], turn: usize) -> Result<()> {
        let entry = |(partition, offset)| json!({"topic": TOPIC, "partition": partition, "offset": offset});
        let polled =
            if turn % 50 == 49 { self.poll(api, &History::default())?.and(None) } else { self.poll(api, history)? };
        // 409: the partition belongs to another member.
        if let Some(records) = polled {
            let last: std::collections::BTreeMap<usize, usize> = records.iter().filter_map(place).collect();
            if !last.is_empty() {
                let body = json!({"offsets": last.into_iter().map(entry).collect::<Vec<_>>()});
                attempt(api, &format!("POST {}/offsets", self.path), &body.to_string(), &[409])?;
            }
            return Ok(());
        }
        for position in history.positions(starts).into_iter().enumerate() {
            repeat(api, &format!("POST {}/positions", self.path), &json!({"offsets": [entry(position)]}), &[409])?;
        }
        Ok(())
    }
}

/// Receives jobs and does them, except some first deliveries, which it releases.
pub(super) fn work(api: &ProxyApi, done: &History) -> Result<()> {
    let body = json!({"topic": TOPIC, "max": 100, "waitMs": 500}).to_string();
    let Some(jobs) = attempt(api, &format!("POST /api/v1/queues/{QUEUE}/receive"), &body, &[])? else { return Ok(()) };
    let (mut accept, mut release) = (Vec::new(), Vec::new());
    for job in jobs["records"].as_array().context("no jobs")? {
        ensure!(job["receipt"].is_string(), "no receipt: {job}");
        if job["deliveryCount"] == 1 && place(job).is_some_and(|(_, offset)| offset % 17 == 3) {
            release.push(&job["receipt"]);
        } else {
            done.add(job)?;
            accept.push(&job["receipt"]);
        }
    }
    if !(accept.is_empty() && release.is_empty()) {
        // 410: the lock is gone, and the job is delivered again.
        let body = json!({"accept": accept, "release": release});
        repeat(api, &format!("POST /api/v1/queues/{QUEUE}/acknowledge"), &body, &[410])?;
    }
    Ok(())
}
