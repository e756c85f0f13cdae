// SPDX-License-Identifier: Apache-2.0
//! The pages for the schema registry: its subjects, their versions, and the differences between two versions. The
//! registry decides what a visitor may read.
mod difference;

use axum::extract::{Path, Query, State};
use axum::response::Redirect;
use maud::{Html, html};
use odradek_admin::Command;
use odradek_registry_client::{MAX_RESPONSE_BYTES, Registry, SubjectDescription, SubjectVersion};
use odradek_service::Permit;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::{
    Column, Field, Paging, Table, badge, command, copyable, empty_state, facts, link, message, search_form, section,
};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{colours, format, urls};
use difference::{LineChange, SchemaLine};

/// Subjects on a page. Each takes a request to the registry.
const ROWS: usize = 50;
const REGISTER: &str = "/register-schema";

pub(crate) fn register(routes: &mut Routes) {
    routes.page("/schemas", list_page);
    routes.page("/schemas/{id}", find_id);
    routes.page("/schema", subject_page);
    let get = Operation::get;
    routes.api(
        get("/subjects", "listSubjects", "Lists the subjects of the schema registry.").returns::<Vec<String>>(),
        subjects,
    );
    let describe = get("/subject", "getSubject", "Describes a subject with one of its versions.");
    routes.api(describe.query::<VersionQuery>().returns::<SubjectDescription>(), subject);
    let compare = get("/subject/difference", "getSubjectDifference", "Compares two versions. Empty for the first one.");
    routes.api(compare.query::<VersionQuery>().query::<BaseQuery>().returns::<Vec<SchemaLine>>(), subject_difference);
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    q: String,
    page: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
struct VersionQuery {
    /// The name of the subject.
    subject: String,
    /// By default the latest.
    version: Option<i32>,
}

#[derive(Deserialize, JsonSchema)]
struct BaseQuery {
    /// The version to compare with. By default the previous one.
    from: Option<i32>,
}

/// The registry, and the memory for its responses.
pub(crate) fn open(console: &Console, caller: &Caller) -> Result<(Registry, Permit), Problem> {
    Ok((console.registry(caller)?, console.reserve_result(caller.limit_key(), MAX_RESPONSE_BYTES)?))
}

async fn subjects(State(console): State<Console>, caller: Caller) -> Result<Json<Vec<String>>, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    Ok(Json(registry.subjects().await?))
}

async fn subject(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<VersionQuery>,
) -> Result<Json<SubjectDescription>, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    Ok(Json(registry.describe(&query.subject, query.version).await?))
}

async fn subject_difference(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<VersionQuery>,
    Query(base): Query<BaseQuery>,
) -> Result<Json<Vec<SchemaLine>>, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    let description = registry.describe(&query.subject, query.version).await?;
    Ok(Json(changes(&registry, &description, base.from).await?.unwrap_or_default().1))
}

/// The compared version, and the lines of both. `None` if there is no earlier version.
async fn changes(
    registry: &Registry,
    description: &SubjectDescription,
    from: Option<i32>,
) -> Result<Option<(i32, Vec<SchemaLine>)>, Problem> {
    let SubjectVersion { subject, version, definition, .. } = &description.selected;
    let previous = description.versions.iter().copied().rfind(|other| other < version);
    let Some(from) = from.or(previous) else { return Ok(None) };
    Ok(Some((from, difference::between(&registry.version(subject, Some(from)).await?.definition, definition))))
}

async fn find_id(
    State(console): State<Console>,
    caller: Caller,
    Path(id): Path<i32>,
    Query(query): Query<VersionQuery>,
) -> Result<Redirect, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    let versions = registry.versions_of_id(id, &query.subject).await?;
    let found = versions.iter().min_by_key(|(subject, _)| *subject != query.subject);
    let (subject, version) =
        found.ok_or_else(|| Problem::not_found(format!("the versions with schema {id} are deleted")))?;
    Ok(Redirect::to(&urls::schema(subject, version)))
}

async fn list_page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Page, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    let (mut names, text) = (registry.subjects().await?, query.q.trim().to_lowercase());
    names.retain(|name| name.to_lowercase().contains(&text));
    let paging = Paging::new(query.page, ROWS, names.len());
    let rows = registry.summaries(&names[paging.range()]).await?.into_iter().map(|one| {
        let name = link(&urls::schema(&one.subject, one.version), &one.subject);
        [name, badge(one.format), html! { (one.version) }, html! { (one.id) }]
    });
    let columns = [Column::long("Subject"), Column::text("Format"), Column::number("Version"), Column::number("Id")];
    // A registry does not report permissions, so each account has the buttons.
    let actions =
        html! { @if console.options().allow_changes { a.button.primary href=(REGISTER) { "Register schema" } } };
    Ok(Page::new(Section::Schemas, "Schemas").actions(actions).body(html! {
        (search_form("/schemas", "Search subjects", &query.q, "subjects", ""))
        div #subjects.stack {
            @if !names.is_empty() {
                (Table::new("Subjects", columns).rows(rows))
                (paging.links(&urls::with_query("/schemas", &[("q", &query.q)]), "subject"))
            } @else if text.is_empty() {
                (empty_state("No schemas", message("serialisers register them, and so does `odradek schema register`")))
            } @else {
                (empty_state("No subject matches", "Search for a shorter text."))
            }
        }
    }))
}

async fn subject_page(
    State(console): State<Console>,
    caller: Caller,
    Query(query): Query<VersionQuery>,
    Query(base): Query<BaseQuery>,
) -> Result<Page, Problem> {
    let (registry, _memory) = open(&console, &caller)?;
    let description = registry.describe(&query.subject, query.version).await?;
    let changes = changes(&registry, &description, base.from).await?;
    let SubjectVersion { subject, version, id, definition } = &description.selected;
    let references = definition.references.iter().flatten().map(|one| {
        let target = one.qualified_subject(subject);
        let name = format!("{target}, version {}", one.version);
        ("Reference", html! { code { (one.name) } " is " (link(&urls::schema(&target, one.version), &name)) })
    });
    let properties = [
        ("Version", html! { (version) }),
        ("Id", html! { (id) }),
        ("Compatibility", html! { (description.compatibility.as_deref().unwrap_or(format::NONE)) }),
    ];
    let describe = Command::new("schema describe").argument(subject).option("--version", version);
    let page = Page::new(Section::Schemas, subject).crumb("Schemas", "/schemas").subtitle(badge(definition.format()));
    let form = |path| urls::with_query(path, &[("subject", subject)]);
    let actions = html! {
        @if console.options().allow_changes {
            a.button href=(form("/schema/compatibility")) { "Set compatibility" }
            a.button href=(form(REGISTER)) { "Register new version" }
        }
    };
    Ok(page.actions(actions).body(html! {
        (facts(properties.into_iter().chain(references)))
        @if description.versions.len() > 1 { (version_form(&description, changes.as_ref().map_or(*version, |(from, _)| *from))) }
        @if let Some((from, lines)) = changes.filter(|(from, _)| from != version) {
            (section(&format!("Changes from version {from} to {version}"), marked(&lines)))
        }
        (copyable(&format!("Version {version}"), colours::schema(&definition.indented())))
        (command(console.options(), describe.option("--registry", registry.urls())))
    }))
}

fn version_form(description: &SubjectDescription, from: i32) -> Html {
    let numbers: Vec<String> = description.versions.iter().rev().map(i32::to_string).collect();
    let choices: Vec<_> = numbers.iter().map(|number| (number.as_str(), number.as_str())).collect();
    let [version, from] = [description.selected.version, from].map(|number| number.to_string());
    html! {
        form.toolbar action="/schema" aria-label="Versions" {
            input type="hidden" name="subject" value=(description.selected.subject);
            (Field::select("version", "Version", &version, &choices))
            (Field::select("from", "Compared with", &from, &choices))
            button type="submit" { "Show" }
        }
    }
}

/// Signs mark the changes besides colours.
fn marked(lines: &[SchemaLine]) -> Html {
    html! {
        pre #difference.card dir="ltr" {
            @for SchemaLine { change, text } in lines {
                @match change {
                    LineChange::Same => { "  " (text) "\n" }
                    LineChange::Removed => del { "- " (text) "\n" },
                    LineChange::Added => ins { "+ " (text) "\n" },
                }
            }
        }
    }
}
