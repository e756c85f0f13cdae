// SPDX-License-Identifier: Apache-2.0
//! The ways to read. A reader goes back to each order that was reported instead of decoded, so a program cannot pass by
//! reporting everything.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::{HttpConnection, ProxyApi, TIMEOUT};
use serde_json::{Value, json};

use super::history::{Batch, Origin, Reading};
use super::orders::{FILTER, TOPICS, Topic, UNKNOWN_ID};
use super::programs::{COMMAND_QUEUE, DIRECT_QUEUE, Endpoints};
use super::round::{Caller, Round, Task, WrongResponse, call, failure, number};

/// A stream that stays silent for this long is opened again, so that it does not hold up the other topics.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
enum Way {
    Python,
    V2Partition,
    V2Instance,
    Queue,
    DirectQueue,
    CommandQueue,
    Page,
    EventStream,
    CommandLine,
    ConsoleSearch,
    ConsoleTail,
}

pub(super) fn all() -> Vec<Caller> {
    let caller = |way: Way, has_filter: bool| {
        let name = format!("reader {way:?}{}", if has_filter { " with a filter" } else { "" });
        let topics = if matches!(way, Way::DirectQueue | Way::CommandQueue) { &TOPICS[..1] } else { TOPICS };
        let readers =
            topics.iter().map(|topic| Reader { way, topic, has_filter, position: 0, state: State::default() });
        Caller::new(name, readers)
    };
    let mut all = Vec::from([Way::Python, Way::V2Partition, Way::V2Instance, Way::Queue].map(|way| caller(way, false)));
    all.extend([caller(Way::DirectQueue, false), caller(Way::CommandQueue, false)]);
    for way in [Way::Page, Way::EventStream, Way::CommandLine, Way::ConsoleSearch, Way::ConsoleTail] {
        all.extend([caller(way, false), caller(way, true)]);
    }
    all
}

struct Reader {
    way: Way,
    topic: &'static Topic,
    has_filter: bool,
    /// The first offset that the reader still needs.
    position: usize,
    state: State,
}

/// What some ways keep between their attempts, and from one round to the next.
#[derive(Default)]
struct State {
    /// The offset at which the stream or the consumer instance continues, if that is known.
    continues_at: Option<usize>,
    stream: Option<HttpConnection>,
    last_event_id: Option<String>,
    has_instance: bool,
    /// The offsets of the jobs that the worker has done, beyond the position.
    done_jobs: BTreeSet<usize>,
}

impl Task for Reader {
    fn describe(&self) -> String {
        format!("offset {} of {}", self.position, self.topic.name)
    }

    fn attempt(&mut self, round: &Round<'_>, origin: Origin) -> Result<()> {
        let (from, end) = (self.position, round.history.lock().end(self.topic, self.has_filter));
        if from >= end {
            return Ok(());
        }
        let mut batch = Batch { passed: from..from, ..Batch::default() };
        let mut outcome = self.read(round, end, &mut batch);
        let is_worker = matches!(self.way, Way::Queue | Way::DirectQueue | Way::CommandQueue);
        if from == 0
            && !is_worker
            && outcome.as_ref().is_err_and(|error| format!("{error:#}").contains(&UNKNOWN_ID.to_string()))
        {
            // Some ways report a record by failing until the caller seeks past it.
            batch = Batch { passed: 0..1, values: Vec::new(), reported: BTreeSet::from([0]) };
            outcome = Ok(());
        }
        if round.changes_leaders {
            // A replaced leader may still name an earlier end of the partition. A read then stops there, or its offset
            // is rejected. Gaps before a returned record still count.
            batch.passed.end = batch.passed.end.min(batch.offsets().last().map_or(from, |last| last + 1));
            outcome = outcome.map_err(|error| anyhow::Error::msg(format!("{error:#}")));
        }
        let undecoded = batch.reported.range(from.max(1)..).next().copied();
        round.has_undecoded.fetch_or(undecoded.is_some(), Ordering::Relaxed);
        self.position = from.max(batch.passed.end.min(undecoded.unwrap_or(usize::MAX)));
        while self.state.done_jobs.remove(&self.position) {
            self.position += 1;
        }
        round.history.lock().readings.push(Reading { origin, topic: self.topic, has_filter: self.has_filter, batch });
        outcome?;
        ensure!(undecoded.is_none(), "a record was reported instead of decoded");
        Ok(())
    }

    fn is_complete(&self, round: &Round<'_>) -> bool {
        self.position >= round.history.lock().end(self.topic, self.has_filter)
    }
}

impl Reader {
    /// Fills `batch`, which counts even if the read fails later. The offsets before `end` exist.
    fn read(&mut self, round: &Round<'_>, end: usize, batch: &mut Batch) -> Result<()> {
        let endpoints = round.endpoints;
        let (topic, from) = (self.topic.name, self.position);
        let filter = if self.has_filter { format!("&filter={}", FILTER.replace('>', "%3E")) } else { String::new() };
        let path = |resource: &str| format!("/api/v1/topics/{topic}/{resource}?from={from}{filter}");
        match self.way {
            Way::Python => {
                let mut body = self.topic.python_request(&endpoints.registry.url());
                body["from"] = json!(from);
                add_in_order(batch, &call(&endpoints.python, "POST /read", &body, &[])?["records"])
            }
            Way::V2Partition => {
                let api = endpoints.proxy.with_header(&format!("Accept: {}", self.topic.v2_media_type()));
                let path = format!("/topics/{topic}/partitions/0/records?offset={from}&timeout=1000");
                add_in_order(batch, &get(&api, &path)?)
            }
            Way::V2Instance => self.poll_instance(&endpoints.proxy, batch),
            Way::Queue => self.work(round, &endpoints.proxy, topic, batch),
            Way::DirectQueue => self.work(round, &endpoints.direct_proxy, DIRECT_QUEUE, batch),
            Way::CommandQueue => {
                let arguments = ["consume", topic, "--queue", COMMAND_QUEUE, "--exit-at-end", "--max-messages=20"];
                let (output, outcome) = endpoints.try_command(&arguments)?;
                for line in output.lines() {
                    self.do_job(round, &serde_json::from_str(line)?, batch)?;
                }
                outcome.map(drop)
            }
            Way::Page => {
                let page = get(&endpoints.proxy, &format!("{}&waitMs=1000", path("partitions/0/records")))?;
                for range in page["skipped"].as_array().into_iter().flatten() {
                    batch.reported.extend(number(range, "from")?..number(range, "to")?);
                }
                add_in_order(batch, &page["records"])?;
                batch.passed.end = number(&page, "next")?;
                Ok(())
            }
            Way::EventStream => self.read_events(&endpoints.proxy, &path("events"), end, batch),
            Way::CommandLine => self.consume(endpoints, end, batch),
            Way::ConsoleSearch => read_console(&endpoints.console, &path("records"), false, end, batch),
            Way::ConsoleTail => read_console(&endpoints.console, &path("tail"), true, end, batch),
        }
    }

    /// Seeks only after a failed poll, as `docs/http.md` recommends.
    fn poll_instance(&mut self, api: &ProxyApi, batch: &mut Batch) -> Result<()> {
        let topic = self.topic.name;
        let group = format!("/consumers/{topic}-readers");
        let instance = format!("{group}/instances/only");
        if !self.state.has_instance {
            let settings = json!({
                "name": "only",
                "format": self.topic.v2_format(),
                "auto.offset.reset": "earliest",
                "auto.commit.enable": false,
            });
            // 409: an attempt without a response has created it.
            call(api, &format!("POST {group}"), &settings, &[409])?;
            let body = json!({"partitions": [{"topic": topic, "partition": 0}]});
            call(api, &format!("POST {instance}/assignments"), &body, &[])?;
            self.state.has_instance = true;
        }
        if self.state.continues_at.take() != Some(self.position) {
            let body = json!({"offsets": [{"topic": topic, "partition": 0, "offset": self.position}]});
            call(api, &format!("POST {instance}/positions"), &body, &[])?;
        }
        add_in_order(batch, &get(api, &format!("{instance}/records?timeout=1000"))?)?;
        self.state.continues_at = Some(batch.passed.end);
        Ok(())
    }

    /// Jobs arrive in any order, so they pass no offsets. A lost job stops the position instead.
    fn work(&mut self, round: &Round<'_>, api: &ProxyApi, queue: &str, batch: &mut Batch) -> Result<()> {
        let request = format!("POST /api/v1/queues/{queue}");
        let body = json!({"topic": self.topic.name, "max": 100, "waitMs": 500});
        let jobs = call(api, &format!("{request}/receive"), &body, &[])?;
        let mut accept = Vec::new();
        for job in jobs["records"].as_array().context("no list of jobs")? {
            self.do_job(round, job, batch)?;
            accept.push(&job["receipt"]);
        }
        if !accept.is_empty() {
            // 410: the lock is gone, and the job is delivered again.
            call(api, &format!("{request}/acknowledge"), &json!({"accept": accept}), &[410])?;
        }
        Ok(())
    }

    /// A worker cannot go back, so it must get each order decoded, and with all its attempts.
    fn do_job(&mut self, round: &Round<'_>, job: &Value, batch: &mut Batch) -> Result<()> {
        let (offset, caller) = (add(batch, job)?, format!("reader {:?}", self.way));
        self.state.done_jobs.extend((offset >= self.position).then_some(offset));
        let has_version = |version| job["value"].to_string().contains(&self.topic.name_field(version));
        if offset > 0 && batch.reported.contains(&offset) {
            round.report("job not decoded", &caller, job.to_string());
        }
        let may_repeat = round.changes_leaders || matches!(self.way, Way::Queue);
        if has_version(round.number) && job["deliveryCount"] != 1 && !may_repeat {
            round.report("attempt lost", &caller, job.to_string());
        }
        if has_version(round.number - 1) && matches!(self.way, Way::DirectQueue) {
            round.has_known_job.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Keeps the stream open, and resumes it after a failure as `EventSource` does.
    fn read_events(&mut self, api: &ProxyApi, path: &str, end: usize, batch: &mut Batch) -> Result<()> {
        if self.state.continues_at != Some(self.position) {
            self.state = State { continues_at: Some(self.position), ..State::default() };
        }
        let mut stream = match (self.state.stream.take(), &self.state.last_event_id) {
            (Some(stream), _) => stream,
            (None, Some(id)) => open(&api.with_header(&format!("Last-Event-ID: {id}")), path)?,
            (None, None) => open(api, path)?,
        };
        let begun = Instant::now();
        while batch.passed.end < end && begun.elapsed() < TIMEOUT {
            let event = stream.read_event()?.context("the stream has ended")?;
            let data: Value = serde_json::from_str(&event.data)?;
            self.state.last_event_id = event.id.or(self.state.last_event_id.take());
            match event.name.as_deref() {
                None => batch.passed.end = add(batch, &data)? + 1,
                Some("skipped") => {
                    batch.reported.extend(number(&data, "from")?..number(&data, "to")?);
                    batch.passed.end = number(&data, "to")?;
                }
                Some("position") => {}
                Some("problem") => return Err(failure(path, number(&data, "status")? as u16, &event.data)),
                Some(name) => return Err(WrongResponse(format!("{path}: event {name}")).into()),
            }
            self.state.continues_at = Some(batch.passed.end);
        }
        self.state.stream = Some(stream);
        Ok(())
    }

    fn consume(&self, endpoints: &Endpoints, end: usize, batch: &mut Batch) -> Result<()> {
        let from = self.position.to_string();
        let mut arguments = vec!["consume", self.topic.name, "--exit-at-end", "--from", from.as_str()];
        if self.has_filter {
            arguments.extend(["--filter", FILTER]);
        }
        let (output, notes) = endpoints.command(&arguments)?;
        for line in output.lines() {
            add(batch, &serde_json::from_str::<Value>(line)?)?;
        }
        // "offset 3 of …", or "offsets 3 to 5 of …".
        for (range, _) in notes.lines().filter_map(|line| line.strip_prefix("odradek: skipped ")?.split_once(" of ")) {
            let mut offsets = range.split(' ').filter_map(|word| word.parse::<usize>().ok());
            let first = offsets.next().with_context(|| format!("no offset in {notes}"))?;
            batch.reported.extend(first..=offsets.next().unwrap_or(first));
        }
        batch.passed.end = end;
        Ok(())
    }
}

/// Reads a search to its last line, or a tail until it has passed `end`.
fn read_console(api: &ProxyApi, path: &str, is_tail: bool, end: usize, batch: &mut Batch) -> Result<()> {
    let (mut stream, from, begun) = (open(api, path)?, batch.passed.start, Instant::now());
    let last = loop {
        ensure!(begun.elapsed() < TIMEOUT, "{path} does not reach offset {end}");
        let text = stream.read_line()?.context("the response lacks its last line")?;
        let line: Value = serde_json::from_str(&text)?;
        match line["type"].as_str().unwrap_or_default() {
            "record" => {
                add(batch, &line)?;
            }
            "end" if !is_tail && line["complete"] == true => break line,
            "progress" if is_tail && from + number(&line, "read")? >= end => break line,
            "start" | "progress" if line["leaderless"][0].is_null() => {}
            "error" => return Err(failure(path, number(&line, "status")? as u16, &text)),
            _ => bail!("{path} is incomplete: {text}"),
        }
    };
    // The console reports only a number of records. It may leave out none but the first one of the topic.
    batch.reported.extend(from..from + number(&last, "unchecked").unwrap_or_default());
    batch.passed.end = end;
    Ok(())
}

fn get(api: &ProxyApi, path: &str) -> Result<Value> {
    call(api, &format!("GET {path}"), &Value::Null, &[])
}

/// Sends a request whose response is a stream.
fn open(api: &ProxyApi, path: &str) -> Result<HttpConnection> {
    let mut connection = api.with_timeout(SILENCE_TIMEOUT).connect()?;
    connection.write_request(&format!("GET {path}"), b"")?;
    match connection.read_head()?.status {
        200 => Ok(connection),
        status => Err(failure(path, status, &connection.read_body()?)),
    }
}

/// Adds a record of any API, and returns its offset. Odradek's own APIs return the JSON of a value as a string.
fn add(batch: &mut Batch, record: &Value) -> Result<usize> {
    let (offset, value) = (number(record, "offset")?, &record["value"]);
    if record["valueError"].is_string() {
        batch.reported.insert(offset);
    } else {
        let parsed = value.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        batch.values.push((offset, parsed.unwrap_or_else(|| value.clone())));
    }
    Ok(offset)
}

/// Adds a list of records, which passes all offsets up to its last one.
fn add_in_order(batch: &mut Batch, records: &Value) -> Result<()> {
    for record in records.as_array().with_context(|| format!("no list of records: {records}"))? {
        batch.passed.end = add(batch, record)? + 1;
    }
    Ok(())
}
