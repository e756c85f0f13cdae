// SPDX-License-Identifier: Apache-2.0
//! The list of queues, with their jobs by state.
use axum::Extension;
use axum::extract::{Query, State};
use maud::{Html, html};
use odradek_admin::overview::{Group, GroupList, Jobs};
use odradek_admin::queue::retain_queues;

use super::{PAGE_GROUPS, PageQuery, SearchQuery, progress, topics};
use crate::history::History;
use crate::html::{Column, Paging, Table, empty_state, link, live, search_form};
use crate::json::Json;
use crate::layout::{Page, Section};
use crate::measurements::{REFRESH_SECONDS, missing, optional};
use crate::order::{Criterion, Order};
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use crate::{format, urls};

/// The columns by which queues are sorted. By progress, the worst verdict comes first.
const CRITERIA: [Criterion<Group>; 9] = [
    Criterion::number("progress", "Progress", |queue| Some(-f64::from(queue.verdicts.first()?.severity as u8))),
    Criterion::text("name", "Queue", |queue| Some(&queue.name)),
    Criterion::number("unfinished", "Unfinished", |queue| Some(queue.lag? as f64)),
    Criterion::number("waiting", "Waiting", |queue| Some(queue.queue?.waiting as f64)),
    Criterion::number("locked", "Locked", |queue| Some(queue.queue?.locked as f64)),
    Criterion::number("delayed", "Delayed", |queue| Some(queue.queue?.delayed as f64)),
    Criterion::number("dead-letters", "Dead letters", |queue| Some(queue.dead_letters? as f64)),
    Criterion::number("oldest", "Oldest job", |queue| Some(queue.queue?.oldest_age_ms? as f64)),
    Criterion::number("workers", "Workers", |queue| Some(queue.members.as_ref()?.len() as f64)),
];

pub(super) fn register(routes: &mut Routes) {
    routes.page(urls::QUEUES, page);
    let list = Operation::get("/queues", "listQueues", "Lists the queues with their jobs by state.");
    routes.api(list.query::<SearchQuery>().returns::<GroupList>(), api);
}

async fn read(caller: &Caller, history: &History, search: &str) -> Result<GroupList, Problem> {
    super::read_some(caller, history, search, None, retain_queues).await
}

async fn api(
    caller: Caller,
    Extension(history): Extension<History>,
    Query(query): Query<SearchQuery>,
) -> Result<Json<GroupList>, Problem> {
    read(&caller, &history, &query.q).await.map(Json)
}

async fn page(
    State(console): State<Console>,
    caller: Caller,
    Extension(history): Extension<History>,
    Query(SearchQuery { q: search }): Query<SearchQuery>,
    Query(PageQuery { page }): Query<PageQuery>,
    Query(order): Query<Order>,
) -> Result<Page, Problem> {
    let mut list = read(&caller, &history, &search).await?;
    order.apply(&CRITERIA, &mut list.groups)?;
    let url = urls::with_query(urls::QUEUES, &[("q", &search)]);
    let content = html! {
        (missing(&list.missing))
        @if !list.groups.is_empty() {
            (table(&list.groups, page, &order, &url, console.options().no_records))
        } @else if search.trim().is_empty() {
            (empty_state("No queues", "A queue is a share group. It gives each job of a topic to one of its workers."))
        } @else {
            (empty_state("No queue matches", "A queue matches if its name has all words of the search."))
        }
    };
    // Brokers report no permission for a name that does not exist, so each account has the button.
    let actions =
        html! { @if console.options().allow_changes { a.button.primary href="/create-queue" { "Create queue" } } };
    Ok(Page::new(Section::Queues, "Queues").actions(actions).body(html! {
        (search_form(urls::QUEUES, "Search queues", &search, "queues", order.field(&CRITERIA)))
        (live("queues", REFRESH_SECONDS, content))
    }))
}

fn table(queues: &[Group], page: Option<usize>, order: &Order, url: &str, hides_records: bool) -> Html {
    let paging = Paging::new(page, PAGE_GROUPS, queues.len());
    let numbers = ["Unfinished", "Waiting", "Locked", "Delayed", "Dead letters", "Oldest job", "Workers"];
    let columns = [Column::long("Queue"), Column::long("Progress")].into_iter().chain(numbers.map(Column::number));
    let rows = queues[paging.range()].iter().map(|queue| {
        let jobs = |count: fn(Jobs) -> i64| optional(queue.queue.map(count).map(format::number));
        let letters = queue.dead_letters.map(|letters| {
            html! {
                @if letters == 0 || hides_records { (format::number(letters)) }
                @else { a href=(urls::group_page(&queue.name, "dead-letters")) { (format::number(letters)) } }
            }
        });
        [
            link(&urls::group(&queue.name), &queue.name),
            progress(queue),
            optional(queue.lag.map(format::number)),
            jobs(|jobs| jobs.waiting),
            jobs(|jobs| jobs.locked),
            jobs(|jobs| jobs.delayed),
            optional(letters),
            optional(queue.queue.and_then(|jobs| jobs.oldest_age_ms).map(format::duration)),
            optional(queue.members.as_ref().map(|members| format::number(members.len()))),
            topics(queue),
        ]
    });
    let table = Table::new("Queues", columns.chain([Column::long("Topics")])).rows(rows);
    html! { div { (table.sort_links(order.links(&CRITERIA, url))) (paging.links(&order.url(url), "queue")) } }
}
