// SPDX-License-Identifier: Apache-2.0
//! A page, and what surrounds its content: header, navigation, title and tabs.
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};

use crate::options::Options;
use crate::site::Place;
use crate::{assets, cluster_list, urls};

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Health,
    Topics,
    Schemas,
    Groups,
    Queues,
    Clients,
    Connectors,
    Tables,
    Mirrors,
    Brokers,
    Traffic,
    Backup,
    Users,
    Audit,
    /// A page of no section, such as an error.
    Other,
    /// A narrow page without navigation.
    Login,
}

/// Section, label, URL, and the key that opens it after `g`.
const NAVIGATION: [(Section, &str, &str, &str); 14] = [
    (Section::Health, "Health", "/", "h"),
    (Section::Topics, "Topics", "/topics", "t"),
    (Section::Schemas, "Schemas", "/schemas", "s"),
    (Section::Groups, "Groups", "/groups", "g"),
    (Section::Queues, "Queues", urls::QUEUES, "q"),
    (Section::Clients, "Clients", "/clients", "l"),
    (Section::Connectors, "Connectors", "/connectors", "c"),
    (Section::Tables, "Tables", urls::TABLES, "e"),
    (Section::Mirrors, "Mirrors", urls::MIRRORS, "m"),
    (Section::Brokers, "Brokers", "/brokers", "b"),
    (Section::Traffic, "Traffic", "/traffic", "r"),
    (Section::Backup, "Backup", urls::BACKUP, "a"),
    (Section::Users, "Users", "/users", "u"),
    (Section::Audit, "Audit", urls::AUDIT, "d"),
];

fn navigation(options: &Options, has_audit_log: bool) -> impl Iterator<Item = (Section, &str, &str, &str)> {
    NAVIGATION.into_iter().filter(move |(section, ..)| match section {
        Section::Schemas => options.registry.is_some(),
        Section::Connectors => options.platform.as_ref().is_some_and(|platform| platform.connectors().is_some()),
        Section::Audit => has_audit_log,
        _ => true,
    })
}

/// A page of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicTab {
    Records,
    Partitions,
    Settings,
    Groups,
    Tables,
    Access,
}

/// The response of a handler: `Page::new(Section::Groups, name).crumb("Groups", "/groups").body(html! { … })`.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    section: Section,
    title: String,
    status: StatusCode,
    /// Label and URL.
    crumbs: Vec<(String, String)>,
    /// The topic whose tabs the page has.
    topic: Option<(String, TopicTab)>,
    subtitle: Option<Html>,
    actions: Option<Html>,
    has_audit_log: bool,
    scripts: Vec<&'static str>,
    head: Html,
    body: Html,
}

impl Page {
    pub(crate) fn new(section: Section, title: impl Into<String>) -> Self {
        Self {
            section,
            title: title.into(),
            status: StatusCode::OK,
            crumbs: Vec::new(),
            topic: None,
            subtitle: None,
            actions: None,
            has_audit_log: section == Section::Audit,
            scripts: Vec::new(),
            head: Html::default(),
            body: Html::default(),
        }
    }

    /// A page of a topic, with its title, breadcrumbs and tabs.
    pub(crate) fn topic(name: &str, tab: TopicTab) -> Self {
        Self { topic: Some((name.to_owned(), tab)), ..Self::new(Section::Topics, name).crumb("Topics", "/topics") }
    }

    /// Adds a page above this one, beginning with the highest.
    pub(crate) fn crumb(mut self, label: impl Into<String>, url: impl Into<String>) -> Self {
        self.crumbs.push((label.into(), url.into()));
        self
    }

    /// Badges or a few words beside the title.
    pub(crate) fn subtitle(self, subtitle: Html) -> Self {
        Self { subtitle: Some(subtitle), ..self }
    }

    /// Buttons at the right of the title: `a.button`, `a.button.primary`.
    pub(crate) fn actions(self, actions: Html) -> Self {
        Self { actions: Some(actions), ..self }
    }

    /// Loads a module of `assets`, such as `records.js`.
    pub(crate) fn script(mut self, name: &'static str) -> Self {
        self.scripts.push(name);
        self
    }

    /// More elements for the head of the document.
    pub(crate) fn head(self, head: Html) -> Self {
        Self { head, ..self }
    }

    /// For a form that is shown again with an error.
    pub(crate) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// The content. Its headings begin with `h2`, and its elements get space between them.
    pub(crate) fn body(self, body: Html) -> Self {
        Self { body, ..self }
    }

    /// Adds the links to the audit log.
    pub(crate) fn link_audit_log(&mut self) {
        self.has_audit_log = true;
    }

    /// The whole document.
    pub(crate) fn render(&self, options: &Options, place: &Place, viewer: &Viewer) -> Html {
        let tab = self.topic.as_ref().map_or_default(|(_, tab)| format!("{tab:?} · "));
        html! {
            (DOCTYPE)
            html lang="en" data-theme=[viewer.theme] {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · " (tab) @if let Some(name) = &place.name { (name) " · " } "Odradek" }
                    link rel="icon" href=(assets::url("icon.svg"));
                    link rel="stylesheet" href=(assets::url("console.css"));
                    @for name in ["keys.js", "times.js", "sort.js", "parts.js", "charts.js"].iter().chain(&self.scripts) {
                        script type="module" src=(assets::url(name)) {}
                    }
                    (self.head)
                }
                body.topic[self.topic.is_some()] {
                    (self.header(options, place, viewer))
                    main #main.stack.narrow[self.section == Section::Login] tabindex="-1" {
                        (self.heading(options))
                        @if let Some(confirmation) = &viewer.confirmation {
                            div #confirmation.notice.good role="status" { div.stack { (confirmation) } }
                        }
                        (self.body)
                        div #announcer.unseen role="status" {}
                    }
                    (keys_dialog(options, self.has_audit_log))
                }
            }
        }
    }

    fn header(&self, options: &Options, place: &Place, viewer: &Viewer) -> Html {
        html! {
            header.top {
                a.skip href="#main" { "Skip to the content" }
                a.brand href="/" { img src=(assets::url("icon.svg")) alt="" width="22" height="22"; "Odradek" }
                @if self.section != Section::Login {
                    nav.tabs aria-label="Sections" {
                        @for (section, label, url, key) in navigation(options, self.has_audit_log) {
                            a href=(url) data-key=(key) aria-current=[(section == self.section).then_some("true")] {
                                (label)
                            }
                        }
                    }
                }
                div.about {
                    (cluster_list::menu(place, &options.cluster_name))
                    @if !options.allow_changes { span.badge { "read-only" } }
                    @if let Some(account) = &viewer.account {
                        strong title="Account" { bdi { (account) } }
                        form method="post" action="/logout" { button.small type="submit" { "Log out" } }
                    }
                }
                div.actions.scripted {
                    button #theme.small type="button" data-cookie-path=(place.site.base_path.cookie_path()) {
                        "Theme: " (viewer.theme.unwrap_or("system"))
                    }
                    button #show-keys.small type="button" { "Shortcuts" }
                }
            }
        }
    }

    fn heading(&self, options: &Options) -> Html {
        html! {
            div.heading {
                @if !self.crumbs.is_empty() {
                    nav.crumbs aria-label="Breadcrumbs" {
                        @for (label, url) in &self.crumbs { (crate::html::link(url, label)) }
                    }
                }
                div.title {
                    h1 { bdi { @if self.title.trim().is_empty() { "\"" (self.title) "\"" } @else { (self.title) } } }
                    @if let Some(subtitle) = &self.subtitle { div.subtitle { (subtitle) } }
                    div.actions {
                        span #stale.status.warning hidden {}
                        button #pause type="button" hidden { "Pause updates" }
                        @if let Some(actions) = &self.actions { (actions) }
                    }
                }
                @if let Some((name, current)) = &self.topic {
                    (topic_tabs(name, *current, options, self.has_audit_log))
                }
            }
        }
    }
}

/// `render` writes the document, since it knows the options and the visitor.
impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

fn topic_tabs(name: &str, current: TopicTab, options: &Options, has_audit_log: bool) -> Html {
    let tabs = [
        (TopicTab::Records, "Records", urls::topic(name)),
        (TopicTab::Partitions, "Partitions", urls::topic_page(name, "partitions")),
        (TopicTab::Settings, "Settings", urls::topic_page(name, "settings")),
        (TopicTab::Groups, "Groups", urls::topic_page(name, "groups")),
        (TopicTab::Tables, "Tables", urls::topic_page(name, "tables")),
        (TopicTab::Access, "Access", urls::topic_page(name, "access")),
    ];
    html! {
        nav.tabs aria-label="Topic" {
            @for (tab, label, url) in tabs {
                @if tab != TopicTab::Records || !options.no_records {
                    a href=(url) aria-current=[(tab == current).then_some("page")] { (label) }
                }
            }
            @if has_audit_log { a href=(urls::with_query(urls::AUDIT, &[("topic", name)])) { "Audit" } }
        }
    }
}

fn keys_dialog(options: &Options, has_audit_log: bool) -> Html {
    html! {
        dialog #keys aria-labelledby="keys-title" {
            form.stack method="dialog" {
                h2 #keys-title { "Shortcuts" }
                dl.facts {
                    dt { kbd { "/" } } dd { "Search" }
                    dt { kbd { "j" } " " kbd { "k" } } dd { "Next and previous row" }
                    dt { kbd { "Esc" } } dd { "Close the record" }
                    @for (_, label, _, key) in navigation(options, has_audit_log) {
                        dt { kbd { "g" } " then " kbd { (key) } } dd { (label) }
                    }
                    dt { kbd { "?" } } dd { "This list" }
                }
                label.check { input #use-keys type="checkbox" checked; span { "Use these shortcuts" } }
                div.actions { button { "Close" } }
            }
        }
    }
}

/// What a page shows about its visitor.
#[derive(Debug, Default)]
pub(crate) struct Viewer {
    /// `light` or `dark`. Without it, the system's setting decides.
    pub(crate) theme: Option<&'static str>,
    /// The name of the account, after a login.
    pub(crate) account: Option<String>,
    /// The result of the change that led to this page.
    pub(crate) confirmation: Option<Html>,
}
