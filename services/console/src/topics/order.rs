// SPDX-License-Identifier: Apache-2.0
//! Selects the topics that the list shows, and sorts them.
use maud::{Html, html};
use odradek_admin::overview::TopicSummary;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::Field;
use crate::order::{Criterion, Order};

/// The columns by which topics are sorted. By state, partitions without a leader come before all others.
pub(super) const CRITERIA: [Criterion<TopicSummary>; 7] = [
    Criterion::text("name", "Topic", |topic| Some(&topic.name)),
    Criterion::number("state", "State", |topic| Some(topic.offline as f64 * 1e9 + topic.under_replicated as f64)),
    Criterion::number("partitions", "Partitions", |topic| Some(topic.partitions as f64)),
    Criterion::number("replicas", "Replicas", |topic| Some(topic.replicas as f64)),
    Criterion::number("records", "Records", |topic| Some(topic.records? as f64)),
    Criterion::number("size", "Size", |topic| Some(topic.bytes? as f64)),
    Criterion::number("rate", "Records/s", |topic| topic.records_per_second),
];

/// `problems` are partitions without a leader and replicas that are not in sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Show {
    #[default]
    All,
    Problems,
    Nonempty,
    Empty,
}

impl Show {
    /// Parameter and label, in the order of the variants.
    const CHOICES: [(&str, &str); 4] =
        [("all", "All topics"), ("problems", "With problems"), ("nonempty", "Not empty"), ("empty", "Empty")];

    pub(super) fn parameter(self) -> &'static str {
        Self::CHOICES[self as usize].0
    }

    /// A topic with unknown offsets does not count as empty.
    pub(super) fn includes(self, topic: &TopicSummary) -> bool {
        match self {
            Self::All => true,
            Self::Problems => topic.offline + topic.under_replicated > 0,
            Self::Nonempty => topic.records != Some(0),
            Self::Empty => topic.records == Some(0),
        }
    }
}

/// The fields beside the search.
pub(super) fn controls(show: Show, order: &Order) -> Html {
    html! {
        (Field::select("show", "Show", show.parameter(), &Show::CHOICES))
        (order.field(&CRITERIA))
    }
}
