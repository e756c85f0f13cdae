// SPDX-License-Identifier: Apache-2.0
//! Whether a group keeps up, in words.
use maud::{Markup, html};
use odradek_admin::overview::{Group, LagSource, LagTime, Since};

use crate::format;
use crate::history::LAGGING_MS;
use crate::html::Tone;
use crate::measurements::{optional, start};

/// How a group is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The group is at least a minute behind, or has unread records and no members. The start can be unknown.
    Lags(Option<Since>),
    /// The group has members and unread records of an unknown age.
    Behind,
    /// The unread records are young.
    KeepsUp,
    UpToDate,
    NoOffsets,
    /// A leader has not reported the end of a partition.
    Unknown,
    /// The account may list the group, but not describe it.
    Denied,
}

impl Verdict {
    pub(super) fn of(group: &Group) -> Self {
        let committed = || group.partitions.iter().filter(|partition| partition.committed.is_some());
        let has_unread = group.lag.is_some_and(|lag| lag > 0) && group.lag_time.is_none_or(|time| time.ms > 0);
        if group.denied {
            Self::Denied
        } else if has_unread && (group.state == "Empty" || group.lag_time.is_some_and(|time| time.ms >= LAGGING_MS)) {
            Self::Lags(group.lags_since)
        } else if committed().any(|partition| partition.lag.is_none()) {
            Self::Unknown
        } else if committed().next().is_none() {
            Self::NoOffsets
        } else if !has_unread {
            Self::UpToDate
        } else if group.lag_time.is_some_and(|time| time.source != LagSource::LowerBound) {
            Self::KeepsUp
        } else {
            Self::Behind
        }
    }

    pub(super) fn tone(self) -> Tone {
        match self {
            Self::Lags(_) => Tone::Warning,
            Self::KeepsUp | Self::UpToDate => Tone::Good,
            Self::Behind | Self::NoOffsets | Self::Unknown | Self::Denied => Tone::Neutral,
        }
    }

    pub(super) fn words(self) -> Markup {
        html! {
            @match self {
                Self::Lags(Some(since)) => { "Lags since " (start(since)) },
                Self::Lags(None) => "Lags",
                Self::Behind => "Has unread records",
                Self::KeepsUp => "Keeps up",
                Self::UpToDate => "Up to date",
                Self::NoOffsets => "No committed offsets",
                Self::Unknown => "Lag unknown",
                Self::Denied => "This account may not describe it",
            }
        }
    }

    /// What the verdict means for this group, and the next step.
    pub(super) fn explanation(self, group: &Group) -> String {
        let unread = match group.lag.unwrap_or(0) {
            1 => "1 record is unread".to_owned(),
            lag => format!("{} records are unread", format::number(lag)),
        };
        match self {
            Self::Lags(_) if group.state == "Empty" => {
                format!("{unread}, and the group has no members. Start its consumers.")
            }
            Self::Lags(_) if group.state.contains("Rebalanc") => {
                format!("{unread}, and the group rebalances. If that lasts, look for members that restart or time out.")
            }
            Self::Lags(_) => format!(
                "{unread}. If a few partitions have most of the lag, look at their members; otherwise add consumers."
            ),
            Self::Behind => format!("{unread}. Their age is known after the next samples, which are 30 s apart."),
            Self::KeepsUp => format!("{unread}, written less than a minute ago."),
            Self::UpToDate => "The group has read all records.".to_owned(),
            Self::NoOffsets => {
                "The group has committed no offset in a topic that this account may describe.".to_owned()
            }
            Self::Unknown => "A partition has no leader, or its leader does not respond.".to_owned(),
            Self::Denied => "That needs the right Describe on the group.".to_owned(),
        }
    }
}

/// The lag in time, with a word for how exact it is.
pub(super) fn lag_time(time: Option<LagTime>) -> Markup {
    optional(time.map(|LagTime { ms, source }| match source {
        LagSource::Record => html! { (format::duration(ms)) },
        LagSource::Estimate => html! { span.muted { "about " } (format::duration(ms.max(1000))) },
        LagSource::LowerBound => html! { span.muted { "at least " } (format::duration(ms)) },
    }))
}

#[cfg(test)]
mod tests {
    use odradek_admin::overview::PartitionLag;

    use super::*;

    /// The lag of a partition in records, and in time.
    type Lag = (Option<i64>, Option<(i64, LagSource)>);

    /// The words for a group with this state, and the lag of each partition.
    fn words(state: &str, lags: &[Lag]) -> String {
        let partitions = lags.iter().map(|&(lag, time)| PartitionLag {
            committed: Some(0),
            lag,
            lag_time: time.map(|(ms, source)| LagTime { ms, source }),
            ..PartitionLag::default()
        });
        let mut group = Group { state: state.to_owned(), partitions: partitions.collect(), ..Group::default() };
        group.add_up(100_000);
        Verdict::of(&group).words().0.replace("<time>", "").replace("</time>", "")
    }

    #[test]
    fn a_running_group_lags_from_a_minute_on_and_a_stopped_one_at_once() {
        let aged = |ms| [(Some(5), Some((ms, LagSource::Record)))];
        assert_eq!(words("Stable", &aged(59_000)), "Keeps up");
        assert_eq!(words("Stable", &aged(60_000)), "Lags since 1970-01-01 00:00:40 UTC");
        assert_eq!(words("Empty", &aged(1000)), "Lags since 1970-01-01 00:01:39 UTC");
    }

    #[test]
    fn transaction_markers_are_no_lag() {
        assert_eq!(words("Empty", &[(Some(1), Some((0, LagSource::Record)))]), "Up to date");
    }

    #[test]
    fn a_group_is_not_called_healthy_on_incomplete_figures() {
        assert_eq!(words("Stable", &[(Some(0), Some((0, LagSource::Record))), (None, None)]), "Lag unknown");
        assert_eq!(words("Stable", &[(Some(5), Some((1000, LagSource::LowerBound)))]), "Has unread records");
        assert_eq!(words("Stable", &[(Some(5), None)]), "Has unread records");
        assert_eq!(words("Stable", &[]), "No committed offsets");
        let bound = [(Some(5), Some((90_000, LagSource::LowerBound)))];
        assert_eq!(words("Stable", &bound), "Lags since 1970-01-01 00:00:10 UTC or earlier");
    }
}
