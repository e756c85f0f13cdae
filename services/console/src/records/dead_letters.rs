// SPDX-License-Identifier: Apache-2.0
//! Lists the dead letters of a queue that wait for a redrive, and redrives them, through a page or through the API.
use std::num::NonZeroU32;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Form};
use futures::FutureExt as _;
use maud::{Html, html};
use odradek_admin::Error;
use odradek_admin::queue::{self, PeekRequest, Peeked, PeekedJob};
use odradek_admin::records::Filter;
use odradek_admin::redrive::{self, Backlog, Progress, Redrive, RedriveRequest};
use odradek_client::Client;
use odradek_model::TopicName;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use super::content::{self, Content};
use super::list::mask_notice;
use super::selection::given;
use super::worker::{self, Reads};
use crate::confirmation::Confirmation;
use crate::html::{Column, Field, Table, command, empty_state, link, section};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{missing, optional};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::topic_summary::mirrored_topic_of_queue;
use crate::{change_log, format, urls};

/// Rows of the list, and bytes of each key and value in it: together less than 100 KB.
const MAX_ROWS: usize = 100;
const PREVIEW_BYTES: usize = 256;
/// How long one request searches or redrives: a third of the timeout of a read.
const WORK_TIME: Duration = Duration::from_secs(10);
/// Jobs a second, as in the command line.
const RATE: NonZeroU32 = NonZeroU32::new(100).expect("the rate is not zero");
/// Twice the default of `max.message.bytes`. The command line redrives larger letters.
const MAX_LETTER_BYTES: usize = 2 << 20;
/// Memory for the list of the letters that earlier redrives have sent.
const BACKLOG_BYTES: usize = 8 << 20;
/// Memory for a redrive: that list, a buffer of letters (4 MiB in a vector that doubles), and one letter with the copies that
/// compression makes.
const REDRIVE_BYTES: usize = BACKLOG_BYTES + (8 << 20) + 4 * MAX_LETTER_BYTES;

/// Some dead letters of a queue.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LetterSelection {
    /// Name of the share group.
    name: String,
    /// Filter terms that a dead letter must all match, as in `odradek consume --filter`.
    #[serde(default)]
    filter: String,
}

impl LetterSelection {
    async fn parse_filter(&self, reads: &Reads, caller: &Caller) -> Result<Result<Filter, Error>, Problem> {
        reads.parse(caller, || self.filter.parse::<Filter>().map_err(|error| Error::invalid("filter", error))).await
    }
}

/// The body of the form. The group is in the URL, because browsers change the line breaks in a field.
#[derive(Debug, Deserialize)]
struct RedriveInput {
    filter: String,
}

pub(super) fn register(routes: &mut Routes) {
    routes.page("/group/dead-letters", page);
    routes.change("/group/redrive", submit);
    let summary = "Lists up to 100 dead letters of a queue that no redrive has sent.";
    let list = Operation::get("/group/dead-letters", "listDeadLetters", summary);
    routes.api(list.query::<LetterSelection>().returns::<Peeked>(), api_list);
    let summary = "Sends dead letters back to their topics for up to 10 s. Another request continues.";
    let change = Operation::post("/changes/redrive", "redriveDeadLetters", summary);
    routes.api_change(change.body::<LetterSelection>().returns::<Progress>(), api_redrive);
}

/// Returns the dead letter topic and the first letters that match.
async fn read(
    console: &Console,
    reads: &Reads,
    caller: &Caller,
    name: String,
    filter: Filter,
) -> Result<(TopicName, Peeked), Problem> {
    console.require_records()?;
    let permit = reads.permit(caller).await?;
    let memory = console.reserve_result(caller.limit_key(), BACKLOG_BYTES)?;
    let request = PeekRequest { filter, limit: MAX_ROWS, preview_bytes: PREVIEW_BYTES, search_time: Some(WORK_TIME) };
    let (state, visitor) = (console.clone(), caller.clone());
    let work = async move {
        let mut client = visitor.dedicated_client().await?;
        let backlog = Backlog::find(&mut client, &name).await?;
        let mask = state.mask(&visitor, &backlog.topic);
        let peeked = queue::peek_dead_letters(&client, &backlog, &request, &mask).await?;
        Ok::<_, Problem>((backlog.topic, peeked))
    };
    worker::read(console, caller, (permit, memory), work.boxed()).await
}

async fn api_list(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Query(selection): Query<LetterSelection>,
) -> Result<Json<Peeked>, Problem> {
    let filter = selection.parse_filter(&reads, &caller).await??;
    Ok(Json(read(&console, &reads, &caller, selection.name, filter).await?.1))
}

async fn page(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Query(selection): Query<LetterSelection>,
) -> Result<Page, Problem> {
    let name = selection.name.as_str();
    let page = Page::new(Section::Groups, "Dead letters").crumb("Groups", "/groups").crumb(name, urls::group(name));
    let filter = match selection.parse_filter(&reads, &caller).await? {
        Ok(filter) => filter,
        Err(error) => {
            let problem = Problem::from(error);
            return Ok(page.body(filter_form(&selection, Some(problem.detail.as_str()))).status(problem.status));
        }
    };
    let (topic, peeked) = read(&console, &reads, &caller, name.to_owned(), filter).await?;
    let redrive = match mirrored_topic_of_queue(&mut *caller.client().await?, name).await {
        Some(topic) => html! { p { "No redrive is possible: " bdi { (read_only_reason(&topic)) } "." } },
        None => redrive_form(&console, &selection),
    };
    Ok(page.body(html! {
        div.stack {
            p { "These failed jobs wait in " (link(&urls::topic(&topic), &topic)) " for a redrive." }
            (mask_notice(console.options(), &topic))
            (filter_form(&selection, None))
            (missing(&peeked.missing))
            @if peeked.records.is_empty() {
                (empty_state("No dead letters found", "Letters that were redriven or purged are not listed."))
            } @else {
                (table(&peeked.records).partial(peeked.has_more))
            }
            @if peeked.has_more { p.muted { "The topic holds further records that this page has not examined." } }
            @if !peeked.records.is_empty() { (section("Redrive", redrive)) }
        }
    }))
}

fn filter_form(selection: &LetterSelection, error: Option<&str>) -> Html {
    html! {
        form.form role="search" action="/group/dead-letters" {
            input type="hidden" name="name" value=(selection.name);
            (Field::text("filter", "Filter", &selection.filter).hint("For example key=alice value.total>100").error(error))
            div.actions { button type="submit" { "Apply filter" } }
        }
    }
}

fn table(letters: &[PeekedJob]) -> Table<'static> {
    let columns = [
        Column::long("Record"),
        Column::text("Failed"),
        Column::number("Attempts"),
        Column::long("Reason"),
        Column::long("Key"),
        Column::long("Value"),
    ];
    Table::new("Dead letters", columns).rows(letters.iter().map(|letter| {
        let record = &letter.record;
        [
            link(&urls::record(&record.topic, record.partition, record.offset), &record.id().to_string()),
            content::timestamp(record.timestamp),
            optional(letter.delivery_count),
            html! { bdi { (letter.reason.as_deref().unwrap_or(format::NONE)) } },
            content::inline(Content::key(record).as_ref()),
            content::inline(Content::value(record).as_ref()),
        ]
    }))
}

fn read_only_reason(topic: &TopicName) -> String {
    format!("the queue's topic {topic} is mirrored, and stays read-only until its promotion or failover")
}

fn redrive_form(console: &Console, selection: &LetterSelection) -> Html {
    let filter = given(&selection.filter);
    html! {
        p { "A redrive writes the jobs to their topics again, so every group that reads those topics gets them." }
        @if console.options().allow_changes {
            form.form method="post" action=(urls::group_page(&selection.name, "redrive")) aria-label="Redrive letters" {
                input type="hidden" name="filter" value=(selection.filter);
                div.actions {
                    button.primary type="submit" {
                        @if filter.is_some() { "Redrive all matching letters" } @else { "Redrive all letters" }
                    }
                }
            }
        }
        (command(console.options(), redrive::command(&selection.name).options("--filter", filter)))
    }
}

/// Redrives and logs the result. A browser that disconnects neither interrupts the redrive nor keeps it out of the log.
async fn apply(
    console: Console,
    reads: &Reads,
    caller: Caller,
    selection: LetterSelection,
) -> Result<Progress, Problem> {
    // The number of matches would reveal the content of hidden records.
    console.require_records()?;
    let filter = selection.parse_filter(reads, &caller).await??;
    let permit = reads.permit(&caller).await?;
    let memory = console.reserve_result(caller.limit_key(), REDRIVE_BYTES)?;
    let work = worker::spawn(async move {
        let _permits = (permit, memory);
        let result = Box::pin(send_letters(&console, &caller, &selection.name, filter)).await;
        change_log::record(caller.account(), "redrive dead letters", &selection.name, &result);
        result
    });
    work.await
}

async fn send_letters(console: &Console, caller: &Caller, name: &str, filter: Filter) -> Result<Progress, Problem> {
    let mut client = caller.dedicated_client().await?;
    let planned = async {
        let backlog = Backlog::find(&mut client, name).await?;
        if let Some(topic) = mirrored_topic_of_queue(&mut client, name).await {
            return Err(Problem::conflict(read_only_reason(&topic)));
        }
        let request = RedriveRequest {
            filter,
            mask: console.mask(caller, &backlog.topic),
            skips_unknown: false,
            max_letter_bytes: Some(MAX_LETTER_BYTES),
            rate: RATE,
            limit: None,
            dry_run: false,
        };
        Redrive::plan(&mut client, backlog, request).await.map_err(Problem::from)
    };
    let mut redrive = worker::in_time(planned.boxed()).await?;
    let outcome = worker::in_time(run_steps(console, &mut client, &mut redrive).boxed()).await;
    let stored = redrive.store_position(&mut client).boxed().await.map_err(Problem::from);
    let progress = redrive.progress().clone();
    match outcome.and(stored) {
        Err(problem) if progress.redriven > 0 => {
            let sent = format::count(progress.redriven, "job");
            Err(Problem::new(
                problem.status,
                format!("the redrive failed after it had sent {sent}: {}", problem.detail),
            ))
        }
        outcome => outcome.map(|()| progress),
    }
}

async fn run_steps(console: &Console, client: &mut Client, redrive: &mut Redrive) -> Result<(), Problem> {
    let begun = Instant::now();
    while !redrive.is_done() && begun.elapsed() < WORK_TIME && !console.stopping().is_cancelled() {
        redrive.step(client).await?;
    }
    Ok(())
}

async fn api_redrive(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Json(selection): Json<LetterSelection>,
) -> Result<Json<Progress>, Problem> {
    apply(console, &reads, caller, selection).await.map(Json)
}

async fn submit(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Query(LetterSelection { name, .. }): Query<LetterSelection>,
    Form(RedriveInput { filter }): Form<RedriveInput>,
) -> Result<Response, Problem> {
    let url = urls::with_query(&urls::group_page(&name, "dead-letters"), &[("filter", filter.as_str())]);
    let progress = apply(console, &reads, caller, LetterSelection { name, filter }).await?;
    let notes = [
        (progress.of_other_topics, "Kept", "for partitions that the queue does not read."),
        (progress.unchecked, "Kept", "that cannot be decoded for the filter."),
        (progress.too_large, "Kept", "beyond the limits of the console; use the command line."),
        (progress.without_content, "Skipped", "without content."),
        (progress.aborted, "Skipped", "from aborted transactions."),
        (progress.in_open_transactions, "Kept", "from transactions that are still open."),
        (progress.in_unknown_transactions, "Kept", "from transactions whose outcome is no longer known."),
        (progress.remaining.unsigned_abs(), "Stopped with up to", "left; redrive again to continue."),
    ];
    let content = html! {
        "Sent " (format::count(progress.redriven, "job")) " back to the queue."
        @for (number, verb, rest) in notes {
            @if number > 0 { " " (verb) " " (format::count(number, "dead letter")) " " (rest) }
        }
    };
    Ok(Confirmation { url, content }.into_response())
}
