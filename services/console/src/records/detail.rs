// SPDX-License-Identifier: Apache-2.0
//! One record: its page, its JSON, and the download of its key or value.
use axum::Extension;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use maud::{Html, html};
use odradek_admin::acl::Operation;
use odradek_admin::records::{self, Masked, Record, RecordId, TopicMask, WriterSchema};
use odradek_admin::topic_name;
use odradek_model::{TopicName, TopicPartition};
use odradek_service::Permit;

use super::content::{self, Content};
use super::list::mask_notice;
use super::selection::{require, rights_on};
use super::worker::{self, Reads};
use crate::html::{Tone, message, notice};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::{colours, format, urls};

/// A key or a value up to this size is shown whole. A browser needs about 100 ms to lay it out.
const WHOLE_BYTES: usize = 256 << 10;
/// What is shown of a larger one, and as hex.
const START_BYTES: usize = 1024;
/// Headers on a page. The preview of a record can have thousands.
const MAX_HEADERS: usize = 200;

/// Reads a record, and converts it on the reading thread.
async fn read<T: Send + 'static>(
    (console, reads, caller): (&Console, &Reads, &Caller),
    topic: &TopicName,
    id: RecordId,
    mask: TopicMask,
    convert: impl FnMut(&TopicPartition, &Masked<'_>) -> T + Send + 'static,
) -> Result<T, Problem> {
    console.require_records()?;
    require(rights_on(caller, topic).await?, Operation::Read, topic)?;
    let (topic, account) = (topic.clone(), caller.clone());
    let work = Box::pin(async move {
        let found = records::read_one(account.dedicated_client().await?, &topic, id, &mask, convert).await?;
        found.ok_or_else(|| Problem::not_found(records::missing_record(&topic, id)))
    });
    worker::read(console, caller, reads.permit(caller).await?, work).await
}

fn preview(partition: &TopicPartition, record: &Masked<'_>) -> Record {
    Record::new(partition, record, WHOLE_BYTES)
}

pub(super) async fn json(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path((name, partition, offset)): Path<(String, i32, i64)>,
) -> Result<Json<Record>, Problem> {
    let (topic, id) = (topic_name(&name)?, RecordId { partition, offset });
    read((&console, &reads, &caller), &topic, id, console.mask(&caller, &topic), preview).await.map(Json)
}

/// A response body, charged to the download budget until it is sent.
pub(super) struct Download {
    bytes: Vec<u8>,
    _permit: Permit,
}

impl Download {
    pub(super) fn new(bytes: Vec<u8>, permit: Permit) -> Self {
        Self { bytes, _permit: permit }
    }

    /// A browser never shows an attachment, whatever it contains. `file_name` must need no escapes, like a topic name.
    pub(super) fn into_attachment(self, file_name: &str) -> Response {
        let disposition = format!("attachment; filename=\"{file_name}\"");
        let headers = [(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &disposition)];
        (headers, Bytes::from_owner(self)).into_response()
    }
}

impl AsRef<[u8]> for Download {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(super) async fn download(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path((name, partition, offset, part)): Path<(String, i32, i64, String)>,
) -> Result<Response, Problem> {
    let (topic, is_key) = (topic_name(&name)?, part == "key");
    if !is_key && part != "value" {
        return Err(Problem::not_found("the parts of a record are `key` and `value`"));
    }
    let (state, limit_key) = (console.clone(), caller.limit_key().clone());
    let convert = move |_: &TopicPartition, record: &Masked<'_>| {
        let bytes = if is_key { &record.key } else { &record.value }.as_deref()?;
        Some(state.reserve_result(&limit_key, bytes.len()).map(|permit| Download::new(bytes.to_vec(), permit)))
    };
    let mask = console.mask(&caller, &topic);
    // The stored bytes, unless a mask must hide fields in them.
    let is_masked = if is_key { mask.hides_in_keys() } else { mask.hides_in_values() };
    let mask = if is_masked { mask } else { mask.with_decoder(None) };
    let download = read((&console, &reads, &caller), &topic, RecordId { partition, offset }, mask, convert).await?;
    let download = download.ok_or_else(|| Problem::not_found(format!("the {part} of this record is null")))??;
    Ok(download.into_attachment(&format!("{topic}-{partition}-{offset}-{part}.bin")))
}

pub(super) async fn page(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path((name, partition, offset)): Path<(String, i32, i64)>,
) -> Result<Page, Problem> {
    let (topic, id) = (topic_name(&name)?, RecordId { partition, offset });
    let record = read((&console, &reads, &caller), &topic, id, console.mask(&caller, &topic), preview).await?;
    let url = urls::record(&name, partition, offset);
    let from_here = [("from", &*offset.to_string()), ("partition", &partition.to_string())];
    let actions = html! {
        a.button href=(urls::with_query(&urls::topic(&name), &from_here)) { "Records from here" }
        @if console.options().allow_changes {
            a.button href=(urls::with_query(&urls::topic_page(&name, "copy"), &[("record", &id.to_string())])) {
                "Copy to a topic"
            }
        }
    };
    let body = html! {
        (mask_notice(console.options(), &topic))
        // `panel.js` shows this element beside the list.
        div #record.stack {
            p.muted { "Partition " (partition) " · Offset " (offset) " · " (content::timestamp(record.timestamp)) }
            (headers(&record))
            @if let Some(reason) = &record.value_error { (not_decoded("value", reason)) }
            (part("Value", Content::value(&record), record.value_schema, &name, &url))
            @if let Some(reason) = &record.key_error { (not_decoded("key", reason)) }
            (part("Key", Content::key(&record), record.key_schema, &name, &url))
        }
    };
    let page = Page::new(Section::Topics, format!("Record {id}")).crumb("Topics", "/topics");
    Ok(page.crumb(&name, urls::topic(&name)).actions(actions).body(body))
}

fn not_decoded(part: &str, reason: &str) -> Html {
    notice(Tone::Warning, message(&format!("the {part} is not decoded: {reason}")))
}

/// The key or the value, as indented JSON, as text or as hex.
fn part(label: &str, content: Option<Content>, schema: Option<WriterSchema>, topic: &str, record_url: &str) -> Html {
    let name = label.to_lowercase();
    let id = format!("record-{name}");
    let content = match content {
        Some(content) if content.size > 0 => content,
        other => return html! { p { strong { (label) } " " span id=(id) { (content::inline(other.as_ref())) } } },
    };
    let start = &content.bytes[..content.bytes.len().min(START_BYTES)];
    let is_whole = !content.is_shortened();
    let text = content.text().map(|text| if is_whole { text } else { &text[..text.floor_char_boundary(START_BYTES)] });
    // Indenting rarely doubles the size.
    let json = text.filter(|_| is_whole).and_then(|text| records::indent(text, 4 * WHOLE_BYTES));
    let kind = if json.is_some() { "JSON" } else { text.map_or("Bytes", |_| "Text") };
    let has_more_bytes = content.size > start.len();
    html! {
        div.copyable {
            div {
                span {
                    strong { (label) } " " (kind) ", " (format::count(content.size, "byte"))
                    @if let Some(schema) = schema {
                        ", decoded from " (schema.format)
                        @if let Some(id) = schema.id {
                            " with " a href=(urls::schema_of_id(id, &format!("{topic}-{name}"))) { "schema " (id) }
                        }
                    }
                    @if has_more_bytes && (!is_whole || text.is_none()) { "; only the first KiB is shown" }
                }
                span.actions {
                    @if text.is_some() && is_whole { button.small.scripted type="button" data-copy { "Copy" } }
                    a.button.small href={ (record_url) "/" (name) } { "Download " (name) }
                }
            }
            @if let Some((kind, decoded)) = content.decode().filter(|_| text.is_none()) {
                p.mono { span.badge { (kind) } " " (decoded) }
            }
            // Browsers drop one line break at the start.
            pre id=(id) dir="ltr" data-field=[text.map(|_| &name)] {
                "\n"
                @if let Some(json) = &json { (colours::json(json)) }
                @else if let Some(text) = text { (text) }
                @else { (content::hex_dump(start)) }
            }
            @if text.is_some() && schema.is_none() {
                details.hint {
                    summary { "The " (name) " in hex" @if has_more_bytes { " (first KiB)" } }
                    pre { (content::hex_dump(start)) }
                }
            }
        }
    }
}

fn headers(record: &Record) -> Html {
    let count = record.header_count.unwrap_or(record.headers.len());
    let shown = &record.headers[..record.headers.len().min(MAX_HEADERS)];
    html! {
        div #record-headers {
            @if count == 0 { p.muted { "This record has no headers." } }
            @else { strong { "Headers" } }
            dl.facts.mono {
                @for header in shown {
                    dt { (content::inline(Some(&Content::of_text(&header.key)))) }
                    dd data-field={ "header." (header.key) } { (content::inline(Content::header(header).as_ref())) }
                }
            }
            @if count > shown.len() {
                p.muted {
                    "Only " (format::number(shown.len())) " of " (format::count(count, "header")) " are shown. "
                    code { "odradek consume --output json" } " prints all."
                }
            }
        }
    }
}
