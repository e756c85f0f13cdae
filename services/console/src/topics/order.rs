// SPDX-License-Identifier: Apache-2.0
//! Selects the topics that the list shows, and sorts them.
use std::cmp::Reverse;

use maud::{Html, html};
use odradek_admin::overview::TopicSummary;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::Field;

/// The sort order of topics. Unless sorted by name, the largest or worst value comes first and unknown values last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum Sort {
    #[default]
    Name,
    State,
    Partitions,
    Replicas,
    Records,
    Size,
    Rate,
}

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

impl Sort {
    /// Parameter and label, in the order of the variants and of the table's columns.
    pub(super) const CHOICES: [(&str, &str); 7] = [
        ("name", "Topic"),
        ("state", "State"),
        ("partitions", "Partitions"),
        ("replicas", "Replicas"),
        ("records", "Records"),
        ("size", "Size"),
        ("rate", "Records/s"),
    ];

    pub(super) fn parameter(self) -> &'static str {
        Self::CHOICES[self as usize].0
    }

    /// `topics` are ordered by name, and equal ones stay so.
    pub(super) fn apply(self, topics: &mut [TopicSummary]) {
        let rate = |topic: &TopicSummary| topic.records_per_second.unwrap_or(-1.0);
        match self {
            Self::Name => {}
            Self::State => topics.sort_by_key(|topic| Reverse((topic.offline, topic.under_replicated))),
            Self::Partitions => topics.sort_by_key(|topic| Reverse(topic.partitions)),
            Self::Replicas => topics.sort_by_key(|topic| Reverse(topic.replicas)),
            Self::Records => topics.sort_by_key(|topic| Reverse(topic.records)),
            Self::Size => topics.sort_by_key(|topic| Reverse(topic.bytes)),
            Self::Rate => topics.sort_by(|one, other| rate(other).total_cmp(&rate(one))),
        }
    }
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

/// A narrow screen has no column headers to click on.
pub(super) fn controls(show: Show, sort: Sort) -> Html {
    html! {
        (Field::select("show", "Show", show.parameter(), &Show::CHOICES))
        (Field::select("sort", "Sort by", sort.parameter(), &Sort::CHOICES))
    }
}
