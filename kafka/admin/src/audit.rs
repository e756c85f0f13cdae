// SPDX-License-Identifier: Apache-2.0
//! Searches and follows the audit log in its topic.
//!
//! The topic can repeat a line, and has two lines for each change: `begun`, and the result. This module reports each event
//! once, and a line `begun` only if the result is missing. Clients choose most texts of an event, so they are untrusted.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;

use odradek_client::{Client, Position};
use odradek_model::{AUDIT_TOPIC, TopicName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::acl::Operation;
use crate::records::{Event, Query, Reader, Record, TopicMask};
use crate::{Command, Error, format_bytes, position, rights, topic_name};

/// The values of the field `type`.
pub const EVENT_TYPES: [&str; 10] =
    ["change", "denied", "loginFailed", "login", "read", "write", "commit", "start", "stop", "gap"];
/// The most events that a search returns. With lines of the usual size they take 20 MB.
pub const MAX_EVENTS: usize = 10_000;
/// The brokers keep each line below this size.
const MAX_LINE_BYTES: usize = 8 << 10;
/// The lines that are remembered to find repeats, in about 5 MB. A broker repeats at most one batch, of a few thousand lines.
const MAX_REMEMBERED_LINES: usize = 50_000;
/// How long a follower holds a line `begun` back. Most changes take milliseconds.
const RESULT_WAIT: Duration = Duration::from_secs(10);
/// The fields in which the two lines of a change differ.
const OWN_FIELDS: [&str; 4] = ["time", "seq", "result", "error"];
/// The fields that [`AuditEvent::details`] leaves out: other methods show them, or they only identify something.
const COMMON_FIELDS: [&str; 21] = [
    "audit",
    "time",
    "cluster",
    "broker",
    "run",
    "seq",
    "type",
    "action",
    "resource",
    "name",
    "principal",
    "address",
    "via",
    "result",
    "error",
    "count",
    "bytes",
    "clientId",
    "sub",
    "jti",
    "topicId",
];

/// Which events to read. All parameters must match, and an empty one matches each event.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditFilter {
    /// The name of a topic. This includes changes of a group's offsets in that topic.
    pub topic: String,
    /// The name of a consumer group.
    pub group: String,
    /// The user that has caused the event, with or without `User:`.
    pub user: String,
    /// The type of the event, such as `change`, `denied` or `read`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The oldest event, as a time such as `2026-08-01T12:00:00Z` or a duration such as `2h`.
    pub since: String,
}

impl AuditFilter {
    /// The command that lists the same events.
    pub fn command(&self) -> Command {
        let Self { topic, group, user, event_type, since } = self;
        [("--topic", topic), ("--group", group), ("--user", user), ("--type", event_type), ("--since", since)]
            .into_iter()
            .fold(Command::new("audit"), |command, (name, value)| command.options(name, given(value)))
    }

    /// Checks the parameters without a request.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the name of the parameter that is wrong.
    pub fn check(&self) -> Result<(), Error> {
        self.query(TopicMask::default()).map(drop)
    }

    fn query(&self, mask: TopicMask) -> Result<Query, Error> {
        let equals =
            |field: &str, text: &str| format!(r#"value.{field}="{}""#, text.replace('\\', r"\\").replace('"', r#"\""#));
        let mut terms = Vec::new();
        if let Some(topic) = given(&self.topic).map(topic_name).transpose()? {
            // Only a regular expression has alternatives. `Self::has_topic` checks the kind of the resource.
            terms.push(format!(r#"value~"\"(name|topic)\":\"{}\"""#, regex::escape(topic.as_str())));
        }
        if let Some(group) = given(&self.group) {
            terms.extend([equals("resource", "group"), equals("name", group)]);
        }
        if let Some(user) = given(&self.user) {
            terms.push(equals("principal", &format!("User:{}", user.strip_prefix("User:").unwrap_or(user))));
        }
        if let Some(name) = given(&self.event_type) {
            let unknown = || Error::invalid("type", format!("the type must be one of {}", EVENT_TYPES.join(", ")));
            terms.push(equals("type", EVENT_TYPES.into_iter().find(|known| *known == name).ok_or_else(unknown)?));
        }
        let from = match given(&self.since).map(position::parse) {
            None => None,
            Some(Ok(time @ Position::Time(_))) => Some(time),
            Some(_) => {
                let message = "`since` must be a time such as 2026-08-01T12:00:00Z, or a duration such as 15m or 7d";
                return Err(Error::invalid("since", message));
            }
        };
        let too_long = |_| Error::invalid("user", "the names of the user and the group are too long for an event");
        Ok(Query {
            topic: topic(),
            partition: None,
            from,
            unread: None,
            filter: terms.join(" ").parse().map_err(too_long)?,
            all_partitions: true,
            mask,
            preview_bytes: MAX_LINE_BYTES,
        })
    }

    fn has_topic(&self, event: &AuditEvent) -> bool {
        given(&self.topic).is_none_or(|topic| event.resource() == ("topic", topic) || event.text("topic") == topic)
    }

    /// `None` for a line of another topic, and for a record that is no line.
    fn event_of(&self, record: &Record) -> Option<AuditEvent> {
        serde_json::from_str(record.value.as_deref()?).ok().map(AuditEvent).filter(|event| self.has_topic(event))
    }
}

fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

/// One line of the audit log, with all of its fields. The reference of the audit events describes them.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(transparent)]
pub struct AuditEvent(Map<String, Value>);

impl AuditEvent {
    /// The field with this name. Empty if it is missing or no text.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.0.get(name)?.as_i64()
    }

    /// Milliseconds since the Unix epoch.
    pub fn time_ms(&self) -> Option<i64> {
        self.text("time").parse().ok().map(jiff::Timestamp::as_millisecond)
    }

    /// The API of a change or a denial, and otherwise the type.
    pub fn action(&self) -> &str {
        match (self.text("type"), self.text("action")) {
            ("change" | "denied", action) if !action.is_empty() => action,
            (event_type, _) => event_type,
        }
    }

    /// The kind and the name of the resource. Both are empty for an event without one.
    pub fn resource(&self) -> (&str, &str) {
        (self.text("resource"), self.text("name"))
    }

    /// How a change has ended, or what a summary has counted, such as `ok`, `denied, 3 times` or `1.2 GiB, 40 times`.
    pub fn outcome(&self) -> String {
        let result = match self.text("type") {
            "denied" => "denied",
            "loginFailed" => "refused",
            _ if self.is_begun() => "begun, no result",
            _ => self.text("result"),
        };
        let count = match (self.text("type"), self.number("count")) {
            ("gap", Some(count)) => Some(format!("{count} lost")),
            (_, Some(count @ 2..)) => Some(format!("{count} times")),
            _ => None,
        };
        let texts = [result, self.text("error")].map(|text| given(text).map(str::to_owned));
        let parts: Vec<_> =
            texts.into_iter().chain([self.number("bytes").map(format_bytes), count]).flatten().collect();
        parts.join(", ")
    }

    /// The client's address, and for whom it says that it acts.
    pub fn source(&self) -> String {
        let address = self.text("address");
        given(self.text("via")).map_or_else(|| address.to_owned(), |via| format!("{address} via {via}"))
    }

    /// The fields that are particular to the event, such as `new="1000" setting="retention.ms"`.
    pub fn details(&self) -> String {
        let particular = self.0.iter().filter(|(name, _)| !COMMON_FIELDS.contains(&name.as_str()));
        particular.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    fn is_begun(&self) -> bool {
        self.text("result") == "begun"
    }

    /// What both lines of a change have in common. `None` for other events.
    fn change(&self) -> Option<String> {
        let common = self.0.iter().filter(|(name, _)| !OWN_FIELDS.contains(&name.as_str()));
        (self.text("type") == "change").then(|| common.map(|(name, value)| name.clone() + &value.to_string()).collect())
    }
}

/// The latest lines, by broker, run and number.
#[derive(Default)]
struct Repeats {
    known: HashSet<(i64, String, i64)>,
    order: VecDeque<(i64, String, i64)>,
}

impl Repeats {
    /// Remembers a line. False if it is known. A line whose origin is hidden by a mask counts as new.
    fn is_new(&mut self, event: &AuditEvent) -> bool {
        let Some((broker, seq)) = event.number("broker").zip(event.number("seq")) else { return true };
        let id = (broker, event.text("run").to_owned(), seq);
        if !self.known.insert(id.clone()) {
            return false;
        }
        self.order.push_back(id);
        if self.order.len() > MAX_REMEMBERED_LINES
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

/// Selects the events from lines that arrive with the newest first.
#[derive(Default)]
struct NewestFirst {
    repeats: Repeats,
    /// The number of results of each change that still lack their line `begun`. The limit of the search bounds it.
    results: HashMap<String, usize>,
}

impl NewestFirst {
    fn keeps(&mut self, event: &AuditEvent) -> bool {
        if !self.repeats.is_new(event) {
            return false;
        }
        let Some(change) = event.change() else { return true };
        let results = self.results.entry(change).or_default();
        let has_result = event.is_begun() && *results > 0;
        *results = if event.is_begun() { results.saturating_sub(1) } else { *results + 1 };
        !has_result
    }
}

/// Selects the events from lines that arrive with the oldest first.
#[derive(Default)]
struct OldestFirst {
    repeats: Repeats,
    /// The lines `begun` that wait for their result, each with its change and the end of its wait.
    begun: VecDeque<(String, Instant, AuditEvent)>,
}

impl OldestFirst {
    /// Returns the event if it is reported now.
    fn add(&mut self, event: AuditEvent, now: Instant) -> Option<AuditEvent> {
        if !self.repeats.is_new(&event) {
            return None;
        }
        let Some(change) = event.change() else { return Some(event) };
        if event.is_begun() {
            self.begun.push_back((change, now + RESULT_WAIT, event));
            return None;
        }
        if let Some(index) = self.begun.iter().position(|(other, ..)| *other == change) {
            self.begun.remove(index);
        }
        Some(event)
    }

    /// The next line `begun` that has waited long enough, or for which there is no room.
    fn pop_overdue(&mut self, now: Instant) -> Option<AuditEvent> {
        let is_due = self.begun.len() > MAX_EVENTS || self.begun.front()?.1 <= now;
        if is_due { self.begun.pop_front().map(|(.., event)| event) } else { None }
    }
}

/// The result of a search.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditEvents {
    /// The newest first.
    pub events: Vec<AuditEvent>,
    /// False if older events match too, or if the search has run out of time before the oldest line.
    pub is_complete: bool,
}

/// Why an account cannot read the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The topic does not exist.
    #[error(
        "this cluster has no topic {AUDIT_TOPIC}; set `spec.audit.topic: true` in the Cluster, or start `odradek dev \
         --audit`; without the topic, the audit log is only on the standard output of the brokers"
    )]
    Missing,
    /// The ACLs do not allow it. The brokers then do not say whether the topic exists.
    #[error("your account may not read the audit log; it needs an ACL for Read on the topic {AUDIT_TOPIC}")]
    Denied,
}

/// The topic with the audit log.
///
/// # Panics
/// Never, since the constant is a valid name.
pub fn topic() -> TopicName {
    TopicName::new(AUDIT_TOPIC).expect("the name of the audit topic is valid")
}

/// Why the client's account cannot read the audit log, or `None` if it can.
///
/// # Errors
/// Fails if no broker responds.
pub async fn why_unavailable(client: &mut Client) -> Result<Option<Unavailable>, Error> {
    match rights::of_topic(client, &topic()).await {
        Ok(rights) => Ok((!rights.allows(Operation::Read)).then_some(Unavailable::Denied)),
        Err(error) if error.is_not_found() => Ok(Some(Unavailable::Missing)),
        Err(error) => Err(error),
    }
}

/// The newest `limit` events that match, at most [`MAX_EVENTS`]. Returns what it has found once the `deadline` has passed.
///
/// # Errors
/// Fails if the filter is invalid, or if the topic has no leader or cannot be read.
pub async fn search(
    client: Client,
    filter: &AuditFilter,
    mask: TopicMask,
    limit: usize,
    deadline: Option<Instant>,
) -> Result<AuditEvents, Error> {
    let mut reader = Reader::open(client, filter.query(mask)?).await?;
    require_leader(&reader)?;
    reader.search_backwards();
    let (mut selection, mut found) = (NewestFirst::default(), AuditEvents { events: Vec::new(), is_complete: true });
    let report = |event: Event<'_>| {
        match event {
            Event::Record(record) => match filter.event_of(&record).filter(|event| selection.keeps(event)) {
                Some(_) if found.events.len() >= limit.min(MAX_EVENTS) => found.is_complete = false,
                event => found.events.extend(event),
            },
            Event::Progress(..) => found.is_complete = deadline.is_none_or(|deadline| Instant::now() < deadline),
        }
        if found.is_complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    reader.search(report).await?;
    Ok(found)
}

/// Reports the events that match, from [`AuditFilter::since`] or else from now on, until `report` breaks.
///
/// # Errors
/// Fails if the filter is invalid, or if the topic has no leader at the start or cannot be read.
pub async fn follow(
    client: Client,
    filter: &AuditFilter,
    mut report: impl FnMut(AuditEvent) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut reader = Reader::open_tail(client, filter.query(TopicMask::default())?).await?;
    require_leader(&reader)?;
    let mut selection = OldestFirst::default();
    let select = |event: Event<'_>| {
        let now = Instant::now();
        if let Event::Record(record) = event
            && let Some(event) = filter.event_of(&record).and_then(|event| selection.add(event, now))
        {
            report(event)?;
        }
        std::iter::from_fn(|| selection.pop_overdue(now)).try_for_each(&mut report)
    };
    reader.search(select).await
}

/// A reader leaves out a partition without a leader, which would look like an empty log.
fn require_leader(reader: &Reader) -> Result<(), Error> {
    if reader.scope().leaderless.is_empty() {
        return Ok(());
    }
    Err(Error::Conflict(format!("topic {AUDIT_TOPIC} has no leader; try again, or see `odradek health`")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Topic `a` is deleted twice, and only the first deletion has a result. A retry has repeated that one.
    fn lines() -> Vec<AuditEvent> {
        let line = |(broker, seq, name, result): (i32, i32, &str, &str)| {
            let line =
                json!({"broker": broker, "run": "r", "seq": seq, "type": "change", "name": name, "result": result});
            AuditEvent(serde_json::from_value(line).unwrap())
        };
        let first = [(0, 1, "a", "begun"), (0, 2, "a", "ok")];
        let later = [(0, 3, "a", "begun"), (1, 1, "a", "begun"), (1, 2, "a", "failed")];
        first.into_iter().chain(first).chain(later).map(line).collect()
    }

    fn ids(events: impl IntoIterator<Item = AuditEvent>) -> Vec<(i64, i64)> {
        events.into_iter().map(|event| (event.number("broker").unwrap(), event.number("seq").unwrap())).collect()
    }

    #[test]
    fn a_search_drops_repeats_and_keeps_only_the_begun_line_without_a_result() {
        let mut selection = NewestFirst::default();
        assert_eq!(ids(lines().into_iter().rev().filter(|line| selection.keeps(line))), [(1, 2), (0, 3), (0, 2)]);
    }

    #[test]
    fn a_follower_reports_a_begun_line_only_after_waiting_for_its_result() {
        let (mut selection, now) = (OldestFirst::default(), Instant::now());
        assert_eq!(ids(lines().into_iter().filter_map(|line| selection.add(line, now))), [(0, 2), (1, 2)]);
        assert!(selection.pop_overdue(now).is_none());
        assert_eq!(ids(std::iter::from_fn(|| selection.pop_overdue(now + RESULT_WAIT))), [(0, 3)]);
    }
}
