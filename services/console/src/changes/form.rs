// SPDX-License-Identifier: Apache-2.0
//! The request handling that all forms share.
//!
//! GET shows the form. POST applies the change and redirects, or shows the form again with the error. A POST to the
//! form's path followed by `/preview` changes nothing, and shows what the input would do.
use axum::Extension;
use axum::extract::State;
use axum::handler::Handler as _;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::future::BoxFuture;
use maud::{Html, html};
use odradek_admin::acl::Operation;
use odradek_admin::{Command, Error, rights};
use odradek_client::Client;
use odradek_registry_client::Registry;

use super::change::{CONFIRMED, Change, Failure, SHOWN_WARNING};
use super::input::Input;
use super::object::{Object, Resource};
use super::yaml;
use crate::confirmation::Confirmation;
use crate::html::{Field, Tone, checkbox, command_line, copyable, message, notice, owned_by};
use crate::layout::Page;
use crate::problem::Problem;
use crate::routes::Routes;
use crate::session::Caller;
use crate::state::Console;
use crate::{schemas, urls};

const PREVIEW: &str = "/preview";

/// The description of a form.
pub(super) struct Form {
    /// Its title, and the label of its button.
    pub(super) label: &'static str,
    pub(super) path: &'static str,
    /// The parameters of the query that name the object.
    pub(super) keys: &'static [&'static str],
    pub(super) kind: Kind,
    pub(super) object: fn(&Input) -> Object,
    /// What the account needs to see the form. The brokers decide about the change itself.
    pub(super) right: Right,
    pub(super) load: Load,
    pub(super) fields: fn(&Input) -> Vec<Field<'_>>,
    pub(super) parse: fn(&Input) -> Result<Change, Error>,
}

/// Reads the current state of the object, and gives the fields their first values.
#[derive(Clone, Copy)]
pub(super) enum Load {
    Brokers(for<'a> fn(&'a mut Client, &'a mut Input) -> BoxFuture<'a, Result<Context, Error>>),
    Registry(for<'a> fn(&'a Registry, &'a mut Input) -> BoxFuture<'a, Result<Context, Problem>>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    /// Its button leads to a preview with a URL of its own. The preview has the button that makes the change.
    Previewed,
    /// A deletion that a command can take back. The page itself is the confirmation.
    Deletion,
    /// A deletion that may be permanent. The visitor types the name of the object into the field `confirm`.
    NamedDeletion,
}

#[derive(Clone, Copy)]
pub(super) enum Right {
    /// Brokers do not report it.
    Unknown,
    OnObject(Operation),
    OnCluster(Operation),
}

/// What a page shows about the current state.
#[derive(Default)]
pub(super) struct Context {
    /// In the form, before the fields.
    pub(super) introduction: Html,
    /// Beside the form.
    pub(super) details: Html,
}

impl Context {
    pub(super) fn introduction(introduction: Html) -> Self {
        Self { introduction, details: Html::default() }
    }
}

impl Form {
    pub(super) fn register(&'static self, routes: &mut Routes) {
        routes.form(self.path, show.layer(Extension(self)), submit.layer(Extension(self)));
        routes.change(&format!("{}{PREVIEW}", self.path), preview.layer(Extension(self)));
    }

    /// The URL of the form for the object of the input.
    pub(super) fn url(&self, input: &Input) -> String {
        self.url_with(input, "")
    }

    fn url_with(&self, input: &Input, suffix: &str) -> String {
        let path = self.path.replace("{name}", &urls::encode(input.get("name"))) + suffix;
        urls::with_query(&path, &self.keys.iter().map(|key| (*key, input.get(key))).collect::<Vec<_>>())
    }

    /// Whether the URL names the object. Otherwise the form creates one.
    fn has_object(&self) -> bool {
        self.path.contains("{name}") || !self.keys.is_empty()
    }

    async fn check_right(&self, client: &mut Client, object: &Object) -> Result<(), Problem> {
        let (operation, rights, subject) = match self.right {
            Right::Unknown => return Ok(()),
            Right::OnObject(operation) => (operation, object.rights(client).await?, object.to_string()),
            Right::OnCluster(operation) => (operation, rights::of_cluster(client).await?, "the cluster".to_owned()),
        };
        if rights.allows(operation) {
            return Ok(());
        }
        Err(Problem::forbidden(format!(
            "this change needs the operation {operation} on {subject}, which the ACLs do not allow this account"
        )))
    }

    /// The change of a submitted form.
    fn change(&self, input: &Input) -> Result<Change, Error> {
        let change = (self.parse)(input)?;
        // A field has one line, and some characters cannot be typed.
        let typeable = |text: &str| text.replace(|it: char| it.is_whitespace() || odradek_admin::is_invisible(it), "");
        if self.kind == Kind::NamedDeletion && typeable(input.get("confirm")) != typeable(change.object().name()) {
            return Err(Error::invalid("confirm", "this is not the name, so nothing was deleted"));
        }
        if self.kind == Kind::Previewed && input.get("offsets").is_empty() {
            return Err(Error::Conflict("nothing was changed; confirm the change in its preview".to_owned()));
        }
        Ok(change)
    }

    /// Label and text of what does the same as the form: a command, or the changed resource.
    fn equivalent(&self, console: &Console, input: &Input, resource: Option<&Resource>) -> (String, String) {
        let change = (self.parse)(&input.with_placeholders());
        let label = resource.map_or("CLI equivalent", |_| "The resource with this change");
        let text = match (change, resource) {
            (Err(error), _) => Command::invalid_input(error),
            (Ok(change), None) => command_line(console.options(), change.command(console.options())),
            (Ok(change), Some(resource)) => return yaml::equivalent(resource, &change),
        };
        (label.to_owned(), text)
    }

    /// The form with the current state. `failure` is that of a submitted form.
    async fn page(
        &self,
        console: &Console,
        caller: &Caller,
        mut input: Input,
        mut failure: Option<Failure>,
    ) -> Result<Page, Problem> {
        let object = (self.object)(&input);
        let mut resource = None;
        let read = async {
            let mut client = caller.client().await.map_err(Problem::from)?;
            self.check_right(&mut client, &object).await?;
            resource = object.resource(console, &mut client).await?;
            Ok::<_, Failure>(match self.load {
                Load::Brokers(load) => load(&mut client, &mut input).await?,
                Load::Registry(load) => {
                    let (registry, _memory) = schemas::open(console, caller)?;
                    load(&registry, &mut input).await?
                }
            })
        };
        let context = match read.await {
            Ok(context) => context,
            // The visitor keeps the input, and sees why the change has failed.
            Err(_) if failure.is_some() => Context::default(),
            Err(unread) if self.field_of(&unread, &input).is_some() => {
                failure = Some(unread);
                Context::default()
            }
            Err(unread) => return Err(unread.problem),
        };
        let (label, text) = self.equivalent(console, &input, resource.as_ref());
        let command = html! { div #command { (copyable(&label, &text)) } };
        let is_previewed = self.kind == Kind::Previewed;
        let body = html! {
            div.columns {
                div.stack {
                    @if let Some(resource) = &resource { (owned_by(&resource.owner)) }
                    @if resource.is_none() || self.is_in_spec() {
                        (self.render(&input, &context.introduction, failure.as_ref(), resource.is_some()))
                    }
                    @if is_previewed { (command) }
                }
                div.stack { @if !is_previewed { (command) } (context.details) }
            }
        };
        let page = object.page(self.label).script("forms.js").body(body);
        let page = if self.has_object() { page.crumb(object.name(), object.url()) } else { page };
        Ok(page.status(failure.map_or(StatusCode::OK, |failure| failure.problem.status)))
    }

    /// Whether the fields help to write the spec of a resource, or name another object.
    fn is_in_spec(&self) -> bool {
        let input = Input::default();
        let names = ["name", "partitions", "settings", "principal", "local.retention.ms", "producer_byte_rate"];
        let is_in_spec = |field: &Field<'_>| names.contains(&field.name());
        (self.fields)(&input).iter().any(is_in_spec)
    }

    /// The field beside which a failure is shown.
    fn field_of(&self, failure: &Failure, input: &Input) -> Option<&'static str> {
        let fields = (self.fields)(input);
        failure.fields.iter().copied().find(|name| fields.iter().any(|field| field.name() == *name))
    }

    fn render(&self, input: &Input, introduction: &Html, failure: Option<&Failure>, is_owned: bool) -> Html {
        let object = (self.object)(input);
        let wrong_field = failure.and_then(|failure| self.field_of(failure, input));
        let detail = failure.map(|failure| failure.problem.detail.as_str());
        let preview_url = self.url_with(input, PREVIEW);
        let fields = (self.fields)(input);
        let has_name = fields.iter().any(|field| field.name() == "name");
        let (label, action) = match self.kind {
            // A new topic, queue or user only needs another name.
            _ if is_owned && !has_name => ("Show the YAML", preview_url.clone()),
            Kind::Previewed => ("Preview", preview_url.clone()),
            _ => (self.label, self.url(input)),
        };
        let is_deletion = matches!(self.kind, Kind::Deletion | Kind::NamedDeletion);
        html! {
            form.form method="post" action=(action) data-preview=(preview_url) aria-label=(self.label) {
                @if let (Some(detail), None) = (detail, wrong_field) {
                    @if is_owned { (notice(Tone::Bad, "Nothing was changed.")) }
                    @else { (notice(Tone::Bad, message(detail))) }
                }
                (introduction)
                @for field in fields {
                    @let error = detail.filter(|_| wrong_field == Some(field.name()));
                    (field.error(error))
                }
                @if !is_owned && failure.is_some_and(|failure| failure.fields.contains(&CONFIRMED)) {
                    (checkbox(CONFIRMED, "I have read the warning; make this change", false))
                    input type="hidden" name=(SHOWN_WARNING) value=[detail];
                }
                div.actions {
                    button.primary[!is_deletion].danger[is_deletion] type="submit" formnovalidate[is_owned] { (label) }
                    @if action != preview_url && !is_deletion {
                        noscript { button formaction=(preview_url) formnovalidate { "Update the command" } }
                    }
                    a.button href=(if self.has_object() { object.url() } else { object.list_url().to_owned() }) {
                        "Back"
                    }
                }
            }
        }
    }
}

async fn show(
    State(console): State<Console>,
    Extension(form): Extension<&'static Form>,
    caller: Caller,
    input: Input,
) -> Result<Page, Problem> {
    form.page(&console, &caller, input, None).await
}

async fn submit(
    State(console): State<Console>,
    Extension(form): Extension<&'static Form>,
    caller: Caller,
    input: Input,
) -> Response {
    let result = async {
        let change = form.change(&input)?;
        // The visitor can edit the fields below a warning, and has then confirmed another change.
        let (is_confirmed, shown) = (input.get(CONFIRMED) == "true", input.get(SHOWN_WARNING));
        if (!is_confirmed || !shown.is_empty())
            && let Err(failure) = change.check_losses(&caller).await
            && (!is_confirmed || failure.problem.detail != shown)
        {
            return Err(failure);
        }
        change.apply(console.clone(), caller.clone()).await
    };
    match result.await {
        Ok(done) => {
            let undo = done.undo.map_or_default(|command| copyable("Undo", &command));
            let content = html! { div.stack { p { (done.sentence) } (undo) } };
            Confirmation { url: done.url, content }.into_response()
        }
        Err(failure) => form.page(&console, &caller, input, Some(failure)).await.into_response(),
    }
}

/// `forms.js` asks for plain text, and gets the label of [`Form::equivalent`] in the first line, then its text.
async fn preview(
    State(console): State<Console>,
    Extension(form): Extension<&'static Form>,
    caller: Caller,
    headers: HeaderMap,
    input: Input,
) -> Result<Response, Problem> {
    if headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/plain") {
        let resource = (form.object)(&input).resource(&console, &mut *caller.client().await?).await?;
        let (label, text) = form.equivalent(&console, &input, resource.as_ref());
        return Ok(format!("{label}\n{text}").into_response());
    }
    if form.kind == Kind::Previewed {
        let fields = (form.fields)(&input);
        let values: Vec<_> = fields.iter().map(|field| (field.name(), input.get(field.name()))).collect();
        return Ok(Redirect::to(&urls::with_query(&form.url(&input), &values)).into_response());
    }
    Ok(form.page(&console, &caller, input, None).await?.into_response())
}
