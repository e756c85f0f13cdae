// SPDX-License-Identifier: Apache-2.0
//! The first page of a topic, which shows the newest records, the records from a given position, or the results of a
//! search.
//!
//! The page works without scripts. `records.js` continues a search that takes longer, and draws the rows of a tail.
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};
use odradek_admin::acl::Operation;
use odradek_admin::overview::Survey;
use odradek_admin::records::{Columns, Event, Progress, Query, Ranges, Reader, Record, Scope};
use odradek_admin::{Command, Error, topic_name};
use odradek_model::TopicName;
use serde::Deserialize;

use super::content::{self, Content};
use super::selection::{Selection, require, rights_on, unread_parameter};
use super::worker::{self, Reads};
use crate::html::{Tone, command, empty_state, message, notice};
use crate::layout::{Page, TopicTab};
use crate::measurements::long_transactions;
use crate::options::Options;
use crate::problem::Problem;
use crate::routes::API;
use crate::session::Caller;
use crate::state::Console;
use crate::{format, topic_summary, urls};

/// How long the records wait for the notice about open transactions, which needs a response of each broker.
const TRANSACTIONS_TIMEOUT: Duration = Duration::from_millis(500);
/// Records on a page.
const ROWS: usize = 100;
/// Bytes of a key or a value in a row: more than the widest cell shows.
const CELL_BYTES: usize = 256;
/// How long a search runs before its page appears.
const FIRST_SEARCH: Duration = Duration::from_secs(1);
/// How long it runs after the link that continues it. Only this way searches for visitors without scripts.
const CONTINUED_SEARCH: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize)]
pub(super) struct Follow {
    follow: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Newest,
    Oldest,
    Search,
    Tail,
}

/// What was read for a page.
#[derive(Debug, Default)]
struct Found {
    records: Vec<Record>,
    columns: Columns,
    scope: Scope,
    progress: Progress,
    unread: Ranges,
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
    UrlQuery(Follow { follow }): UrlQuery<Follow>,
) -> Result<Response, Problem> {
    let (options, topic) = (console.options(), topic_name(&name)?);
    if options.no_records {
        return Ok(Redirect::to(&urls::topic_page(&name, "partitions")).into_response());
    }
    let rights = rights_on(&caller, &topic).await?;
    let summary = topic_summary::read(&mut *caller.client().await?, &name).await;
    let is_writable = !topic.belongs_to_brokers() && !summary.is_mirrored;
    let may_write = options.allow_changes && rights.allows(Operation::Write) && is_writable;
    let write = html! { @if may_write { a.button href=(urls::topic_page(&name, "write")) { "Produce" } } };
    let page = Page::topic(&name, TopicTab::Records).subtitle(summary.line).actions(write);
    if let Err(denied) = require(rights, Operation::Read, &topic) {
        return Ok(page.status(denied.status).body(notice(Tone::Neutral, message(&denied.detail))).into_response());
    }
    let failed = |page: Page, field: Option<&str>, problem: Problem| {
        // The error of a filter begins with the visitor's term, which has to stay as it is.
        let text = if field == Some("filter") {
            html! { bdi { (problem.detail) } }
        } else {
            message(&problem.detail)
        };
        let error = html! { div id={ (field.unwrap_or("records")) "-error" } { (notice(Tone::Bad, text)) } };
        Ok(page
            .status(problem.status)
            .body(html! { (form(&name, &selection, field, &error)) (help(true)) })
            .into_response())
    };
    let query =
        match reads.parse(&caller, || selection.query(console.mask(&caller, &topic), &topic, CELL_BYTES)).await? {
            Ok(query) => query,
            Err(error @ Error::Invalid { field, .. }) => return failed(page, Some(field), error.into()),
            Err(error) => return Err(error.into()),
        };
    let mode = match (follow.is_some(), query.filter.is_empty(), query.from) {
        (true, ..) => Mode::Tail,
        (false, false, _) => Mode::Search,
        (false, true, Some(_)) => Mode::Oldest,
        (false, true, None) => Mode::Newest,
    };
    let (found, transactions) =
        tokio::join!(read(&console, &reads, &caller, query, mode), transactions(&caller, &name));
    let found = match found {
        Ok(found) => found,
        Err(problem) => return failed(page, None, problem),
    };
    let view = View { options, topic: &topic, selection: &selection, mode, found };
    Ok(page.script("records.js").body(html! { (transactions.unwrap_or_default()) (view.render()) }).into_response())
}

/// The page lacks the records behind an open transaction.
async fn transactions(caller: &Caller, topic: &str) -> Option<Html> {
    let mut client = caller.client().await.ok()?;
    let mut survey = Survey::new(&mut client);
    let read = Box::pin(survey.long_transactions(Some(topic), format::now_ms()));
    Some(long_transactions(&tokio::time::timeout(TRANSACTIONS_TIMEOUT, read).await.ok()?))
}

async fn read(console: &Console, reads: &Reads, caller: &Caller, query: Query, mode: Mode) -> Result<Found, Problem> {
    let account = caller.clone();
    let work = async move {
        let time = if query.unread.is_some() { CONTINUED_SEARCH } else { FIRST_SEARCH };
        let mut reader = Reader::open(account.dedicated_client().await?, query).await?;
        let records = match mode {
            Mode::Newest => reader.newest(ROWS).await?,
            Mode::Oldest => reader.oldest(ROWS).await?,
            Mode::Search => search(&mut reader, Instant::now() + time).await?,
            // The script reads the records. Opening the reader has checked the partition.
            Mode::Tail => Vec::new(),
        };
        Ok(Found {
            records,
            columns: reader.columns().clone(),
            scope: reader.scope().clone(),
            progress: reader.progress(),
            unread: reader.unread().clone(),
        })
    };
    if mode == Mode::Search {
        let permit = caller.search_permit().await?;
        return worker::read(console, caller, permit, Box::pin(work)).await;
    }
    worker::read(console, caller, reads.permit(caller).await?, Box::pin(work)).await
}

async fn search(reader: &mut Reader, deadline: Instant) -> Result<Vec<Record>, Error> {
    let mut records = Vec::new();
    let report = |event: Event<'_>| {
        if let Event::Record(record) = event {
            records.push(record);
        }
        if records.len() < ROWS && Instant::now() < deadline {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    reader.search_backwards();
    reader.search(report).await?;
    Ok(records)
}

/// The form of the selection. `wrong` is the field that has an error.
fn form(topic: &str, selection: &Selection, wrong: Option<&str>, error: &Html) -> Html {
    let field = |name: &str, label: &str, value: &str, placeholder: &str| {
        let is_wrong = wrong == Some(name);
        html! {
            div.field.(name) {
                label for=(name) { (label) }
                input id=(name) name=(name) type=(if name == "filter" { "search" } else { "text" }) value=(value)
                    placeholder=(placeholder) aria-invalid=[is_wrong.then_some("true")] autofocus[is_wrong]
                    aria-describedby=[is_wrong.then(|| format!("{name}-error"))] autocomplete="off" autocapitalize="off"
                    spellcheck="false";
            }
        }
    };
    html! {
        section {
            form #selection.toolbar role="search" action=(urls::topic(topic)) {
                (field("filter", "Filter", &selection.filter, "for example key=alice value.total>100"))
                (field("from", "Start", &selection.from, "15m, -10, beginning"))
                (field("partition", "Partition", &selection.partition, "all"))
                button.primary type="submit" { "Search" }
                button.scripted type="submit" name="follow" value="1" { "Live tail" }
            }
            (error)
        }
    }
}

fn help(is_open: bool) -> Html {
    let entries = [
        ("word \"two words\"", "The key, the value or a header contains the text. All terms must match."),
        ("key:ali", "The field contains the text. Fields are key, value, header.NAME, and members of JSON."),
        ("value.customer.id=42", "The field is equal; != is the opposite. value=null finds tombstones."),
        ("value.total>100", "Also <, <= and >=. Numbers are compared exactly, other text by its bytes."),
        ("key~^(alice|bob)$", "The field matches a regular expression. (?i) ignores the case."),
        ("-test", "The term does not match."),
        ("beginning, 1234, -10", "Start at the first record, at an offset, or before the end of each partition."),
        (
            "15m, 2026-08-01T12:00Z",
            "Start at a time, by default in UTC. Without a start, a filter searches the whole topic.",
        ),
    ];
    html! {
        details.hint open[is_open] {
            summary { "Help for filter and start" }
            dl.facts.card { @for (example, text) in entries { dt { code { (example) } } dd { (text) } } }
        }
    }
}

/// Names the masks of a topic, if it has any.
pub(super) fn mask_notice(options: &Options, topic: &TopicName) -> Html {
    let masks: Vec<_> = options.masks.iter().filter(|mask| mask.applies_to(topic)).collect();
    let text = html! {
        "This console masks " @for mask in &masks { code { (mask) } " " } "as " code { "***" }
        ", also for filters, downloads and copies."
    };
    html! { @if !masks.is_empty() { (notice(Tone::Neutral, text)) } }
}

/// `panel.js` fills it.
fn panel() -> Html {
    html! {
        section #panel aria-labelledby="panel-title" tabindex="-1" hidden {
            div.title {
                h2 { a #panel-title {} }
                div.actions {
                    button.small type="button" data-step="-1" { "Previous" }
                    button.small type="button" data-step="1" { "Next" }
                    button #panel-close.small type="button" { "Close" }
                }
            }
            div #panel-content {}
        }
    }
}

struct View<'a> {
    options: &'a Options,
    topic: &'a TopicName,
    selection: &'a Selection,
    mode: Mode,
    found: Found,
}

impl View<'_> {
    fn render(&self) -> Html {
        let stream = self.stream_url();
        let consume = match self.mode {
            Mode::Newest | Mode::Oldest if !self.found.records.is_empty() => {
                Command::new("consume").argument(self.topic).option("--ranges", self.shown_ranges())
            }
            Mode::Tail => self.selection.command(self.topic, "end"),
            Mode::Newest => self.selection.command(self.topic, &format!("-{ROWS}")).flag("--exit-at-end"),
            Mode::Oldest | Mode::Search => self.selection.command(self.topic, "").flag("--exit-at-end"),
        };
        let is_decoded = self.found.records.iter().any(|record| record.key_schema.or(record.value_schema).is_some());
        let consume = consume.options("--registry", self.options.registry_urls().filter(|_| is_decoded));
        html! {
            (form(self.topic, self.selection, None, &html! { div #records-error hidden { (notice(Tone::Bad, "")) } }))
            (mask_notice(self.options, self.topic))
            (self.scope_notices())
            (self.decoding_notice())
            div #records-help { (help(false)) details.hint { summary { "Command line" } (command(self.options, consume)) } }
            (self.status(stream.as_deref()))
            @if self.found.records.is_empty() && stream.is_none() { (self.empty()) }
            @else { div #records-view { (self.table()) (panel()) } }
        }
    }

    /// The stream with the records that the script adds.
    fn stream_url(&self) -> Option<String> {
        let (operation, unread) = match self.mode {
            Mode::Tail => ("tail", None),
            Mode::Search if !self.found.unread.is_empty() => ("records", unread_parameter(&self.found.unread)),
            _ => return None,
        };
        let url = self.selection.url(&format!("{API}{}", urls::topic_page(self.topic, operation)));
        Some(urls::with_query(&url, &[("preview", &CELL_BYTES.to_string()), ("unread", &unread.unwrap_or_default())]))
    }

    fn shown_ranges(&self) -> Ranges {
        let mut shown = Ranges::default();
        for record in &self.found.records {
            shown.include(record.partition, record.offset);
        }
        shown
    }

    /// Selects the records of the table by their offsets. `records.js` does the same for the rows that it adds.
    fn export_url(&self) -> String {
        let shown = self.shown_ranges();
        let selection = Selection { all_partitions: true, ..self.selection.clone() };
        let url = selection.url(&urls::topic_page(self.topic, "export"));
        urls::with_query(&url, &[("unread", &unread_parameter(&shown).unwrap_or_default())])
    }

    fn decoding_notice(&self) -> Html {
        let example = self
            .found
            .records
            .iter()
            .find_map(|record| Some((record.id(), record.value_error.as_ref().or(record.key_error.as_ref())?)));
        let unchecked = self.found.progress.unchecked;
        let text = match example {
            _ if unchecked > 0 => format!(
                "the search has left out {} that cannot be decoded for the filter; `odradek consume --filter` lists \
                 the offsets and the reasons",
                format::count(unchecked, "record")
            ),
            Some((id, reason)) => format!("record {id} is not decoded: {reason}"),
            None => return Html::default(),
        };
        notice(Tone::Warning, message(&text))
    }

    fn scope_notices(&self) -> Html {
        let Scope { partitions, key_partition, leaderless } = &self.found.scope;
        let all = Selection { all_partitions: true, ..self.selection.clone() }.url(&urls::topic(self.topic));
        html! {
            @if let Some(index) = key_partition.filter(|_| self.mode == Mode::Search) {
                (notice(Tone::Neutral, html! {
                    "This search reads only partition " (index) " of " (format::number(partitions))
                    ", where Kafka's Java client puts this key. Other clients, such as librdkafka, and records from "
                    "before partitions were added may use another one. " a href=(all) { "Search all partitions" }
                }))
            }
            @if let Some(first) = leaderless.first() {
                (notice(Tone::Warning, html! {
                    "Partition " (first)
                    @if leaderless.len() > 1 { " and " (format::number(leaderless.len() - 1)) " more have" } @else { " has" }
                    " no leader, so records are missing here. "
                    a href=(urls::topic_page(self.topic, "partitions")) { "Show the partitions" }
                }))
            }
        }
    }

    /// What was read and what was not, and the controls.
    fn status(&self, stream: Option<&str>) -> Html {
        let Found { records, progress, unread, .. } = &self.found;
        let (count, is_done) = (format::count(records.len(), "record"), unread.is_empty() && self.mode != Mode::Tail);
        let (url, parameter) = (self.selection.url(&urls::topic(self.topic)), unread_parameter(unread));
        let next =
            parameter.filter(|_| self.mode != Mode::Tail).map(|text| urls::with_query(&url, &[("unread", &text)]));
        let label = match self.mode {
            Mode::Newest => "Older records",
            Mode::Oldest => "Next records",
            Mode::Search | Mode::Tail => "Continue search",
        };
        html! {
            div.paging {
                span #records-status role="status" data-state=(if is_done { "done" } else { "stopped" })
                    data-received=(records.len()) data-dropped="0" data-read=(progress.read)
                    data-fraction=(progress.fraction) data-skipped=(progress.skipped) data-stream=[stream] data-page=(url) {
                    @match self.mode {
                        Mode::Newest => { (count) ", the newest first." }
                        Mode::Oldest => { (count) ", the oldest first." }
                        Mode::Tail => noscript { "Live tail needs scripts." },
                        Mode::Search => {
                            "Found " (format::number(records.len())) " in " (format::count(progress.read, "record")) ". "
                            @if is_done && self.found.scope.leaderless.is_empty() { "The search is complete." }
                            @else if is_done { "Partitions without a leader are not read." }
                            @else { (((1.0 - progress.fraction) * 100.0).ceil().max(1.0)) " % of the range is not read." }
                        }
                    }
                    @if progress.skipped > 0 {
                        " Retention removed " (format::count(progress.skipped, "offset")) " before they were read."
                    }
                    @if !is_done && next.is_none() && self.mode != Mode::Tail { " Choose a partition to see more." }
                }
                progress #records-progress aria-label="Progress of the search" hidden {}
                button #records-control type="button" hidden { "Stop" }
                a #records-next.button href=[&next] hidden[next.is_none()] { (label) }
                a #records-export.button href=(self.export_url()) hidden[records.is_empty()] { "Export" }
                @if self.options.allow_changes && (!records.is_empty() || stream.is_some()) {
                    form #records-copy action=(urls::topic_page(self.topic, "copy")) { button { "Copy selected" } }
                }
            }
        }
    }

    fn empty(&self) -> Html {
        let Selection { from, partition, unread, .. } = self.selection;
        if self.mode == Mode::Search {
            empty_state("No record matches", "Text is compared with its case. Remove a term, or start earlier.")
        } else if [from, partition, unread].iter().all(|text| text.trim().is_empty()) {
            empty_state("This topic has no records", "Live tail shows new ones as they arrive.")
        } else {
            empty_state("No records in this range", "Start earlier, or choose all partitions.")
        }
    }

    /// `records.js` draws the same rows.
    fn table(&self) -> Html {
        let may_copy = self.options.allow_changes;
        let names = self.found.columns.names();
        let marks = serde_json::to_string(self.found.columns.marks()).unwrap_or_default();
        let row = |record: &Record| {
            let (id, value) = (record.id(), Content::value(record));
            html! {
                tr data-record=(id) {
                    @if may_copy {
                        td { input type="checkbox" form="records-copy" name="record" value=(id) aria-label={ "Select record " (id) }; }
                    }
                    td.partition.number { (id.partition) }
                    td.number { a href=(urls::record(self.topic, id.partition, id.offset)) { (id.offset) } }
                    td.time.muted { (content::timestamp(record.timestamp)) }
                    td.key.clip data-field="key" { (content::inline(Content::key(record).as_ref())) }
                    @for (name, cell) in names.iter().zip(&record.fields) {
                        td.column.clip data-field=(name) {
                            @if let Some(text) = cell { (content::inline(Some(&Content::of_text(text)))) }
                            @else { (format::NONE) }
                        }
                    }
                    td.value.clip data-field="value" { (content::inline(value.as_ref())) }
                    td.size.number.muted { (value.map_or_else(|| format::NONE.to_owned(), |value| format::number(value.size))) }
                }
            }
        };
        html! {
            div #records-box role="region" aria-label="Rows of the records" tabindex="0" {
                table #records aria-label="Records" data-topic=(urls::topic(self.topic)) data-marks=(marks) {
                    thead {
                        tr {
                            @if may_copy { th scope="col" { span.unseen { "Select" } } }
                            th.partition.number scope="col" { "Partition" }
                            th.number scope="col" { "Offset" }
                            th.time scope="col" { "Time" }
                            th.key scope="col" { "Key" }
                            @for name in &names { th.column scope="col" { (name) } }
                            th.value scope="col" { "Value" }
                            th.size.number scope="col" { "Bytes" }
                        }
                    }
                    tbody { @for record in &self.found.records { (row(record)) } }
                }
            }
        }
    }
}
