// SPDX-License-Identifier: Apache-2.0
//! Writes a record or copies records, through a form or through the API.
//!
//! A POST to a form's path followed by `/preview` changes nothing, and returns the command line that is equivalent to
//! the input.
use std::collections::BTreeSet;

use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Form};
use maud::{Html, html};
use odradek_admin::acl::Operation;
use odradek_admin::records::{self, Copied, CopyRequest, NewHeader, RecordId, WriteRequest, WrittenRecord};
use odradek_admin::{Command, Error, topic_name};
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_records::RecordPart;
use odradek_registry_client::{Encoder, subject_of};
use serde::Deserialize;

use super::list::mask_notice;
use super::selection::{given, parse_partition, require, rights_on};
use super::worker::{self, Reads};
use crate::confirmation::Confirmation;
use crate::html::{Field, Tone, checkbox, command_line, copyable, link, message, notice};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::options::Options;
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::{change_log, format, urls};

const COMMAND_LABEL: &str = "CLI equivalent";

/// Why a change has failed, and the field of the form that is wrong.
struct Failure {
    field: Option<&'static str>,
    problem: Problem,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let field = if let Error::Invalid { field, .. } = error { Some(field) } else { None };
        Self { field, problem: error.into() }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self { field: None, problem }
    }
}

/// What a change needs.
struct Context {
    console: Console,
    reads: Reads,
    caller: Caller,
    topic: TopicName,
}

impl Context {
    fn new(console: Console, reads: Reads, caller: Caller, name: &str) -> Result<Self, Problem> {
        console.require_records()?;
        Ok(Self { console, reads, caller, topic: topic_name(name)? })
    }

    async fn require(&self, operation: Operation) -> Result<(), Problem> {
        require(rights_on(&self.caller, &self.topic).await?, operation, &self.topic)
    }

    /// Makes a change and logs it. A browser that disconnects neither interrupts it nor keeps it out of the log; the
    /// timeouts of the producer and the consumer end it.
    async fn change<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send>(
        &self,
        operation: &'static str,
        object: String,
        change: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T, Failure> {
        let (permit, caller) = (self.reads.permit(&self.caller).await?, self.caller.clone());
        let work = worker::spawn(async move {
            let _permit = permit;
            let result = async { change(caller.dedicated_client().await?).await }.await;
            change_log::record(caller.account(), operation, &object, &result);
            Ok(result)
        });
        Ok(work.await??)
    }

    /// `field` is the field of the request that has `choice`.
    async fn encoder(
        &self,
        part: RecordPart,
        field: &'static str,
        choice: Option<&str>,
    ) -> Result<Option<Encoder>, Failure> {
        let Some(choice) = choice else { return Ok(None) };
        let (registry, subject) = (self.console.registry(&self.caller)?, subject_of(&self.topic, part));
        let _permit = self.reads.permit(&self.caller).await?;
        let loaded = async { Encoder::load(&registry, self.console.schemas(), &subject, choice.parse()?, None).await };
        loaded.await.map(Some).map_err(|error| Failure { field: Some(field), problem: error.into() })
    }

    /// What the form proposes: `latest` if the topic has this subject.
    async fn default_schema(&self, part: RecordPart) -> String {
        let Ok(registry) = self.console.registry(&self.caller) else { return String::new() };
        let versions = registry.versions(&subject_of(&self.topic, part)).await.unwrap_or_default();
        if versions.is_empty() { String::new() } else { "latest".to_owned() }
    }

    async fn write(&self, request: WriteRequest) -> Result<WrittenRecord, Failure> {
        let topic = self.topic.clone();
        let key = self.encoder(RecordPart::Key, "keySchema", request.key_schema.as_deref()).await?;
        let value = self.encoder(RecordPart::Value, "valueSchema", request.value_schema.as_deref()).await?;
        let record = self.reads.parse(&self.caller, || {
            let mut record = request.record();
            for (part, encoder) in RecordPart::ALL.into_iter().zip([key, value]) {
                let encoded = encoder.map_or(Ok(()), |encoder| encoder.encode_part(&mut record, part));
                encoded.map_err(|error| Error::invalid(part.name(), error))?;
            }
            Ok::<_, Error>(record)
        });
        // Before the change, whose errors are logged: those of an encoder quote the content.
        let record = record.await??;
        let write =
            move |mut client| async move { records::write(&mut client, &topic, request.partition, record).await };
        self.change("write record", self.topic.to_string(), write).await
    }

    async fn copy(&self, request: CopyRequest) -> Result<Copied, Failure> {
        let (topic, masks) = (self.topic.clone(), self.console.options().masks.clone());
        let target = TopicName::new(&request.target).map_err(|error| Error::invalid("target", error))?;
        let ids = request.records.iter().take(records::MAX_COPY_RECORDS).map(RecordId::to_string);
        let object = format!("{topic} ({}) to {target}", ids.collect::<Vec<_>>().join(" "));
        let memory = self.console.reserve_result(self.caller.limit_key(), records::MAX_COPY_BYTES)?;
        let copy = move |client| async move {
            let _memory = memory;
            records::copy(client, &topic, &request, &masks).await
        };
        self.change("copy records", object, copy).await
    }

    /// The page of a form. `path` is the last segment of its URL.
    fn page(&self, path: &str, label: &str, fields: &Html, command: &str, failure: Option<&Failure>) -> Page {
        let (url, back) = (urls::topic_page(&self.topic, path), urls::topic(&self.topic));
        let preview = format!("{url}/preview");
        let body = html! {
            form.form method="post" action=(url) data-preview=(preview) aria-label=(label) {
                @if let Some(Failure { field: None, problem }) = failure { (notice(Tone::Bad, message(&problem.detail))) }
                (fields)
                div.actions {
                    button.primary type="submit" { (label) }
                    noscript { button formaction=(preview) formnovalidate { "Update the command" } }
                    a.button href=(back) { "Back" }
                }
            }
            div #command { (copyable(COMMAND_LABEL, command)) }
        };
        let page = Page::new(Section::Topics, label).crumb("Topics", "/topics").crumb(self.topic.as_str(), back);
        let page = page.script("forms.js").body(html! { div.columns { div.stack { (body) } div {} } });
        match failure {
            Some(failure) => page.status(failure.problem.status),
            None => page,
        }
    }
}

/// The error of one field.
fn error_of<'a>(failure: Option<&'a Failure>, field: &str) -> Option<&'a str> {
    failure.filter(|failure| failure.field == Some(field)).map(|failure| failure.problem.detail.as_str())
}

fn command_text(options: &Options, command: Result<Command, Error>) -> String {
    command.map_or_else(Command::invalid_input, |command| command_line(options, command))
}

/// `forms.js` asks for plain text, and gets the label in the first line, then the command.
fn preview(headers: &HeaderMap, command: &str, page: Page) -> Response {
    if headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/plain") {
        return format!("{COMMAND_LABEL}\n{command}").into_response();
    }
    page.into_response()
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct WriteInput {
    key: String,
    value: String,
    null: bool,
    key_schema: String,
    value_schema: String,
    headers: String,
    partition: String,
}

impl WriteInput {
    fn request(&self) -> Result<WriteRequest, Error> {
        let header = |line: &str| {
            let (key, value) =
                line.split_once('=').ok_or_else(|| Error::invalid("headers", "each line is NAME=VALUE"))?;
            Ok(NewHeader { key: key.to_owned(), value: value.to_owned() })
        };
        let headers = self.headers.lines().filter(|line| !line.trim().is_empty()).map(header);
        if self.null && !self.value.is_empty() {
            return Err(Error::invalid("value", "a null value has no text; clear the text or the checkbox"));
        }
        Ok(WriteRequest {
            key: Some(self.key.clone()).filter(|key| !key.is_empty()),
            // Browsers send each line break as CR LF.
            value: (!self.null).then(|| self.value.replace("\r\n", "\n")),
            key_schema: given(&self.key_schema).map(str::to_owned),
            value_schema: given(&self.value_schema).map(str::to_owned),
            headers: headers.collect::<Result<_, Error>>()?,
            partition: parse_partition(&self.partition)?,
        })
    }

    fn command(&self, context: &Context) -> String {
        let options = context.console.options();
        let registry = given(&self.key_schema).or(given(&self.value_schema)).and(options.registry_urls());
        command_text(
            options,
            self.request().map(|request| request.command(&context.topic).options("--registry", registry)),
        )
    }

    fn page(&self, context: &Context, failure: Option<&Failure>) -> Page {
        let fields = html! {
            (Field::text("key", "Key", &self.key).hint("Without a text the key is null.").error(error_of(failure, "key")))
            (Field::lines("value", "Value", &self.value, 8).error(error_of(failure, "value")))
            (checkbox("null", "Write null, a tombstone for compacted topics", self.null))
            @if context.console.options().registry.is_some() {
                (Field::text("keySchema", "Key schema", &self.key_schema).error(error_of(failure, "keySchema")))
                (Field::text("valueSchema", "Value schema", &self.value_schema)
                    .hint("Encodes JSON: latest, a version, or id:N. Without a schema the text is written as it is.")
                    .error(error_of(failure, "valueSchema")))
            }
            (Field::lines("headers", "Headers", &self.headers, 2)
                .hint("One NAME=VALUE on each line.")
                .error(error_of(failure, "headers")))
            (Field::number("partition", "Partition", &self.partition)
                .hint("By default the key determines it, as in Kafka's Java client.")
                .error(error_of(failure, "partition")))
        };
        context.page("write", "Produce record", &fields, &self.command(context), failure)
    }
}

pub(super) async fn show_write(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Page, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    context.require(Operation::Write).await?;
    let (key_schema, value_schema) =
        tokio::join!(context.default_schema(RecordPart::Key), context.default_schema(RecordPart::Value));
    Ok(WriteInput { key_schema, value_schema, ..WriteInput::default() }.page(&context, None))
}

pub(super) async fn preview_write(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    Form(input): Form<WriteInput>,
) -> Result<Response, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    Ok(preview(&headers, &input.command(&context), input.page(&context, None)))
}

pub(super) async fn submit_write(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    Form(input): Form<WriteInput>,
) -> Result<Response, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    let WrittenRecord { partition, offset, .. } = match async { context.write(input.request()?).await }.await {
        Ok(written) => written,
        Err(failure) => return Ok(input.page(&context, Some(&failure)).into_response()),
    };
    let shows = offset >= 0 && context.require(Operation::Read).await.is_ok();
    let url = if shows { urls::record(&name, partition, offset) } else { urls::topic(&name) };
    let content = html! { "Wrote the record to partition " (partition) @if offset >= 0 { " at offset " (offset) } "." };
    Ok(Confirmation { url, content }.into_response())
}

pub(super) async fn api_write(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    Json(request): Json<WriteRequest>,
) -> Result<Json<WrittenRecord>, Problem> {
    Context::new(console, reads, caller, &name)?.write(request).await.map(Json).map_err(|failure| failure.problem)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct CopyInput {
    records: String,
    target: String,
}

impl CopyInput {
    fn request(&self) -> Result<CopyRequest, Error> {
        let ids = self.records.split([' ', ',']).filter(|id| !id.is_empty()).map(str::parse);
        let records = ids.collect::<Result<BTreeSet<_>, _>>().map_err(|error| Error::invalid("records", error))?;
        Ok(CopyRequest { target: self.target.trim().to_owned(), records })
    }

    fn command(&self, context: &Context) -> String {
        let options = context.console.options();
        let command = self.request().map(|mut request| {
            if request.target.is_empty() {
                "TARGET".clone_into(&mut request.target);
            }
            request.command(&context.topic, &options.masks)
        });
        command_text(options, command)
    }

    fn page(&self, context: &Context, failure: Option<&Failure>) -> Page {
        let fields = html! {
            p { "The copies have the same keys, values and headers, and the present time. The key determines the partition." }
            (mask_notice(context.console.options(), &context.topic))
            (Field::text("records", "Records", &self.records)
                .hint("Each as PARTITION:OFFSET, separated by spaces; at most 100.")
                .required()
                .error(error_of(failure, "records")))
            (Field::text("target", "Target topic", &self.target).required().error(error_of(failure, "target")))
        };
        context.page("copy", "Copy records", &fields, &self.command(context), failure)
    }
}

pub(super) async fn show_copy(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    UrlQuery(parameters): UrlQuery<Vec<(String, String)>>,
) -> Result<Page, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    context.require(Operation::Read).await?;
    let chosen: Vec<_> = parameters.into_iter().filter(|(name, _)| name == "record").map(|(_, id)| id).collect();
    Ok(CopyInput { records: chosen.join(" "), target: String::new() }.page(&context, None))
}

pub(super) async fn preview_copy(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    Form(input): Form<CopyInput>,
) -> Result<Response, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    Ok(preview(&headers, &input.command(&context), input.page(&context, None)))
}

pub(super) async fn submit_copy(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    Form(input): Form<CopyInput>,
) -> Result<Response, Problem> {
    let context = Context::new(console, reads, caller, &name)?;
    let Copied { target, records, .. } = match async { context.copy(input.request()?).await }.await {
        Ok(copied) => copied,
        Err(failure) => return Ok(input.page(&context, Some(&failure)).into_response()),
    };
    let content =
        html! { "Copied " (format::count(records, "record")) " to " (link(&urls::topic(&target), &target)) "." };
    Ok(Confirmation { url: urls::topic(&name), content }.into_response())
}

pub(super) async fn api_copy(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    Json(request): Json<CopyRequest>,
) -> Result<Json<Copied>, Problem> {
    Context::new(console, reads, caller, &name)?.copy(request).await.map(Json).map_err(|failure| failure.problem)
}
