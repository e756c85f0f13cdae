// SPDX-License-Identifier: Apache-2.0
//! The settings of a topic or a broker: the changed ones first, each with its description.
use std::time::Duration;

use maud::{Html, html};
use odradek_admin::settings::Setting;
use serde::Deserialize;
use tokio::time::timeout;

use crate::format;
use crate::html::{Column, Table, empty_state, search_form, section};
use crate::problem::Problem;

/// Timeout for reading settings. The client itself would wait 30 s for a broker that has stopped.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// The parameters of a page with settings.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct SettingsQuery {
    /// A part of the names to show.
    #[serde(default)]
    pub(crate) q: String,
}

/// Waits a short time for settings.
pub(crate) async fn read<T>(settings: impl Future<Output = Result<T, odradek_admin::Error>>) -> Result<T, Problem> {
    let late = |_| Problem::unavailable("the broker does not report the settings; the page Health shows its state");
    Ok(timeout(READ_TIMEOUT, settings).await.map_err(late)??)
}

/// A search, and the settings that match it. `owner` is `topic` or `broker`.
pub(crate) fn list(settings: &[Setting], url: &str, query: &SettingsQuery, owner: &str) -> Html {
    let search = query.q.trim().to_lowercase();
    let matching = settings.iter().filter(|setting| setting.name.to_lowercase().contains(&search));
    let (changed, other): (Vec<_>, Vec<_>) = matching.partition(|setting| setting.changed);
    html! {
        (search_form(url, "Search settings", &query.q, "settings", ""))
        div #settings.stack {
            @if !changed.is_empty() {
                (section("Changed settings", table("Changed settings", &changed)))
            } @else if search.is_empty() {
                p.muted { "This " (owner) " has no settings of its own." }
            } @else if other.is_empty() {
                (empty_state("No setting matches", "The search looks at the names of the settings."))
            }
            @if !other.is_empty() { (section("Default settings", table("Default settings", &other))) }
        }
    }
}

pub(crate) fn table<'a>(caption: &'a str, settings: &[&Setting]) -> Table<'a> {
    let columns = [Column::long("Setting"), Column::long("Value"), Column::text("Source"), Column::long("Description")];
    Table::new(caption, columns).rows(settings.iter().map(|setting| {
        [
            html! { span.mono { (setting.name) } },
            value(setting),
            html! { span.muted { (setting.source) } },
            html! { @if let Some(description) = &setting.description { span.hint { (description) } } },
        ]
    }))
}

fn value(setting: &Setting) -> Html {
    html! {
        @match setting.value.as_deref() {
            None => span.muted { @if setting.sensitive { "hidden" } @else { "not set" } },
            Some("") => span.muted { "empty" },
            Some(value) => {
                bdi.mono { (value) }
                @if let Some(meaning) = meaning(&setting.name, value) { " " span.hint { "(" (meaning) ")" } }
            }
        }
    }
}

/// A long number of milliseconds or bytes in a larger unit.
fn meaning(name: &str, value: &str) -> Option<String> {
    let (unit, number) = (name.rsplit('.').next()?, value.parse::<i64>().ok()?);
    match (unit, number) {
        ("ms" | "bytes", i64::MAX) => Some("no limit".to_owned()),
        ("ms" | "bytes", -1) if matches!(name.trim_start_matches("log."), "retention.ms" | "retention.bytes") => {
            Some("no limit".to_owned())
        }
        ("ms", 1000..) => Some(format::duration(number)),
        ("bytes", 1024..) => Some(format::bytes(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_numbers_are_explained() {
        let explained = |name, value| meaning(name, value).unwrap_or_default();
        assert_eq!(explained("retention.ms", "604800000"), "7 d");
        assert_eq!(explained("segment.bytes", "1073741824"), "1.0 GiB");
        assert_eq!(explained("retention.bytes", "-1"), "no limit");
        assert_eq!(explained("flush.ms", "9223372036854775807"), "no limit");
        assert_eq!([explained("socket.send.buffer.bytes", "-1"), explained("flush.messages", "5000")], ["", ""]);
    }
}
