// SPDX-License-Identifier: Apache-2.0
//! The page "Audit", which searches the audit topic with the visitor's account. Its events are records, so `--no-records` and
//! the masks of that topic apply.
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use maud::{Html, html};
use odradek_admin::Error;
use odradek_admin::audit::{self, AuditEvent, AuditEvents, AuditFilter, EVENT_TYPES, Unavailable};
use odradek_admin::records::TopicMask;
use odradek_model::AUDIT_TOPIC;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::worker;
use crate::html::{self, Column, Field, Table, Tone, empty_state, link, notice};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::urls;

/// Events on the page and in the API. Their lines have at most 1.6 MB.
const MAX_EVENTS: usize = 200;
/// Below the timeout of `worker::read`, so that a long search shows what it has found.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a session remembers whether the topic exists.
const PRESENCE_LIFETIME: Duration = Duration::from_mins(1);
/// How long that question may delay a page.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(1);

const HOW_EVENTS_MATCH: &str =
    "Names must match exactly. Repeated reads and writes appear each hour, and repeated refusals each minute.";

pub(super) fn register(routes: &mut Routes) {
    routes.page(urls::AUDIT, page);
    let search =
        Operation::get(urls::AUDIT, "searchAuditLog", "Lists the newest 200 matching events of the audit log.");
    routes.api(search.query::<AuditFilter>().returns::<AuditEvents>(), api);
}

/// Whether the visitor of a session sees the topic, and the time of that answer.
#[derive(Default)]
struct Presence(Mutex<Option<(bool, Instant)>>);

/// Whether pages link to the audit log for this visitor.
pub(crate) async fn has_audit_log(console: &Console, caller: &odradek_service::Caller) -> bool {
    if console.options().no_records {
        return false;
    }
    let presence = caller.state::<Presence>();
    let known = *presence.0.lock();
    if let Some((exists, _)) = known.filter(|(_, time)| time.elapsed() < PRESENCE_LIFETIME) {
        return exists;
    }
    // Lists all topics. A request for this topic alone would be logged as denied for each user without access to it.
    let listed = timeout(PRESENCE_TIMEOUT, Box::pin(async { caller.client().await?.metadata(None).await })).await;
    let exists = match listed {
        Ok(Ok(metadata)) => metadata.topics.iter().any(|topic| topic.name.as_deref() == Some(AUDIT_TOPIC)),
        _ => known.is_some_and(|(exists, _)| exists),
    };
    *presence.0.lock() = Some((exists, Instant::now()));
    exists
}

/// The lines have no schemas, so the mask needs no registry.
fn mask(console: &Console) -> TopicMask {
    TopicMask::new(&console.options().masks, &audit::topic())
}

async fn require_log(console: &Console, caller: &Caller) -> Result<(), Problem> {
    console.require_records()?;
    match audit::why_unavailable(&mut *caller.client().await?).await? {
        Some(reason @ Unavailable::Missing) => Err(Problem::not_found(reason.to_string())),
        Some(reason @ Unavailable::Denied) => Err(Problem::forbidden(reason.to_string())),
        None => Ok(()),
    }
}

async fn search(console: &Console, caller: &Caller, filter: AuditFilter) -> Result<AuditEvents, Problem> {
    let (permit, visitor, mask) = (caller.search_permit().await?, caller.clone(), mask(console));
    let work = Box::pin(async move {
        let deadline = Some(Instant::now() + SEARCH_TIMEOUT);
        Ok(audit::search(visitor.dedicated_client().await?, &filter, mask, MAX_EVENTS, deadline).await?)
    });
    worker::read(console, caller, permit, work).await
}

async fn api(
    State(console): State<Console>,
    caller: Caller,
    Query(filter): Query<AuditFilter>,
) -> Result<Json<AuditEvents>, Problem> {
    require_log(&console, &caller).await?;
    search(&console, &caller, filter).await.map(Json)
}

async fn page(
    State(console): State<Console>,
    caller: Caller,
    Query(filter): Query<AuditFilter>,
) -> Result<Page, Problem> {
    require_log(&console, &caller).await?;
    let page = Page::new(Section::Audit, "Audit");
    if let Err(error) = filter.check() {
        return Ok(page.status(StatusCode::BAD_REQUEST).body(form(&filter, Some(&error))));
    }
    let AuditEvents { events, is_complete } = search(&console, &caller, filter.clone()).await?;
    Ok(page.body(html! {
        (form(&filter, None))
        @if mask(&console).hides_in_values() {
            (notice(Tone::Neutral, "A mask of this console applies to the audit topic. What it hides is neither shown nor searched."))
        }
        @if !is_complete && events.len() < MAX_EVENTS {
            (notice(Tone::Warning, "The search ran out of time before it reached the oldest event. The command below has no timeout."))
        }
        @if events.is_empty() { (empty_state("No event found", HOW_EVENTS_MATCH)) } @else { (table(&events).partial(!is_complete)) }
        @if !is_complete && events.len() == MAX_EVENTS {
            p.muted { "These are the newest " (MAX_EVENTS) " events. Narrow the search to find older ones." }
        }
        (html::command(console.options(), filter.command()))
    }))
}

fn form(filter: &AuditFilter, error: Option<&Error>) -> Html {
    let types: Vec<_> = [("", "All")].into_iter().chain(EVENT_TYPES.map(|name| (name, name))).collect();
    let fields = [
        Field::text("topic", "Topic", &filter.topic),
        Field::text("group", "Group", &filter.group),
        Field::text("user", "User", &filter.user),
        Field::select("type", "Type", &filter.event_type, &types),
        Field::text("since", "Since", &filter.since).placeholder("2h"),
    ];
    let error_of = |name: &str| match error {
        Some(Error::Invalid { field, message }) if *field == name => Some(message.as_str()),
        _ => None,
    };
    html! {
        form.toolbar action=(urls::AUDIT) aria-label="Filter the events" {
            @for field in fields { @let error = error_of(field.name()); (field.error(error)) }
            button.primary type="submit" { "Search" }
        }
    }
}

fn table(events: &[AuditEvent]) -> Table<'static> {
    let rows = events.iter().map(|event| {
        let (kind, name) = event.resource();
        [
            html! { @if let Some(time) = event.time_ms() { (html::time(time)) } },
            html! { (narrowing("user", event.text("principal"))) div.muted { bdi { (event.source()) } } },
            html! { (event.action()) },
            html! {
                span.muted { (kind) } " "
                @if kind == "topic" || kind == "group" { (narrowing(kind, name)) } @else { bdi { (name) } }
            },
            html! { (event.outcome()) div.muted { bdi { (event.details()) } } },
        ]
    });
    let columns = [
        Column::text("Time"),
        Column::long("Principal"),
        Column::text("Action"),
        Column::long("Resource"),
        Column::long("Result"),
    ];
    Table::new("Audit events", columns).rows(rows)
}

/// A name that links to its own events.
fn narrowing(parameter: &str, name: &str) -> Html {
    html! { @if !name.is_empty() { (link(&urls::with_query(urls::AUDIT, &[(parameter, name)]), name)) } }
}
