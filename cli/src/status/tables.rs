// SPDX-License-Identifier: Apache-2.0
//! Renders the tables of a Capture. Does no I/O.
use std::fmt::Write as _;

use super::page::{Health, Page};
use super::summary::Summary;

pub(super) fn write(page: &mut Page, summary: &Summary) {
    if !summary.tables.is_empty() {
        page.end_line();
    }
    for table in &summary.tables {
        let health = match table.state.as_str() {
            "Running" => Health::Good,
            "Stopped" => Health::Bad,
            _ => Health::Pending,
        };
        let mut line = format!("{} {}: {}", health.mark(), table.topic, table.state);
        line.extend(table.lag.map(|lag| format!(", lag {lag}")));
        line.extend(table.bad_records.filter(|count| *count > 0).map(|count| format!(", {count} bad records")));
        if let Some(time) = &table.last_commit {
            let _ = write!(line, ", last commit at {time}");
        }
        page.wrapped(health.colour(), 0, &line);
        // The headline has the reason of one table.
        let reason = table.reason.as_ref().filter(|reason| !summary.message.contains(*reason));
        for (title, text) in [
            ("", reason),
            ("Last bad record: ", table.last_bad_record.as_ref()),
            ("Last gap: ", table.last_gap.as_ref()),
            ("Last divergence: ", table.last_divergence.as_ref()),
            ("Maintenance has failed: ", table.maintenance_error.as_ref()),
        ] {
            if let Some(text) = text {
                page.message(2, &format!("{title}{text}"));
            }
        }
    }
}
