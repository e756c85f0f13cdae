// SPDX-License-Identifier: Apache-2.0
//! The sections of a group's page that appear only for a queue (a share group): its jobs by state, and its dead
//! letters.
use maud::{Html, ToHtml, html};
use odradek_admin::overview::{Group, Jobs, PartitionLag};
use odradek_admin::redrive;
use odradek_admin::settings::{Setting, dead_letter_topic};

use crate::html::{Column, Table, link, section};
use crate::measurements::optional;
use crate::{format, urls};

const LABELS: [&str; 6] = ["Waiting", "Locked", "Delayed", "Dead", "Deleted unfinished", "Oldest job"];

/// In the order of [`LABELS`].
fn cells(jobs: Option<Jobs>) -> impl Iterator<Item = Html> {
    let counts =
        jobs.map_or([None; 5], |jobs| [jobs.waiting, jobs.locked, jobs.delayed, jobs.dead, jobs.removed].map(Some));
    let age = jobs.and_then(|jobs| jobs.oldest_age_ms).map(format::duration);
    counts.into_iter().map(|count| count.map(format::number)).chain([age]).map(optional)
}

pub(super) fn figures(jobs: Jobs) -> Vec<(&'static str, Html)> {
    LABELS.into_iter().zip(cells(Some(jobs))).collect()
}

pub(super) fn partitions(partitions: &[&PartitionLag]) -> Html {
    let numbers = ["Partition", "Start", "End", "Unfinished"].into_iter().chain(LABELS).map(Column::number);
    let rows = partitions.iter().map(|one| {
        let topic = link(&urls::topic_page(&one.topic, "partitions"), &one.topic);
        let lag = optional(one.lag.map(format::number));
        [topic, one.partition.to_html(), optional(one.committed), optional(one.end), lag]
            .into_iter()
            .chain(cells(one.queue))
    });
    Table::new("Partitions", [Column::long("Topic")].into_iter().chain(numbers)).rows(rows).to_html()
}

/// Nothing for other groups, and if the account may not read the settings.
pub(super) fn dead_letters(group: &Group, settings: &[Setting], hides_records: bool) -> Html {
    if !group.is_queue() || settings.is_empty() {
        return Html::default();
    }
    let content = html! {
        @if let Some(topic) = dead_letter_topic(settings) {
            p {
                "Jobs that are rejected or out of attempts go to " (link(&urls::topic(topic), topic)) ". "
                code { bdi { (redrive::command(&group.name).to_string()) } } " sends them back."
            }
            @if !hides_records {
                p { a.button href=(urls::group_page(&group.name, "dead-letters")) { "Show dead letters" } }
            }
        } @else {
            p.muted { "The group has no dead letter topic. It skips jobs that are rejected or out of attempts." }
        }
    };
    section("Dead letters", content)
}
