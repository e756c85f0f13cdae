// SPDX-License-Identifier: Apache-2.0
//! The brokers of a Cluster by zone, as text. Does no I/O.
use super::page::{BOLD, Health, PLAIN, Page, number};
use super::summary::Summary;
use crate::kubectl::resource::Broker;
use crate::output::count;

/// Larger Clusters have one line for all brokers of a zone with the same state. 16 lines leave room for the rest of
/// the text on a terminal with 24 rows.
const MAX_SINGLE_LINES: usize = 16;
/// Maximum number of brokers on a line that are named by their ids, which then need at most 15 characters.
const MAX_IDS: usize = 4;
/// Longer names of zones have a line of their own. Those of the large clouds have at most 20 characters.
const MAX_ZONE_WIDTH: usize = 24;
/// Length of the bar for the broker with the most partitions.
const BAR: i64 = 12;
/// The column of the bars, which narrow terminals have no room for.
const BAR_COLUMN: usize = 3;

/// Writes a line for each broker, or for several with the same state.
pub(super) fn write(page: &mut Page, summary: &Summary) {
    let rows = rows(summary);
    let partitions_max = summary.brokers.iter().filter_map(|broker| broker.partitions).max().unwrap_or(0);
    let bar_unit = partitions_max.max(1);
    let cells: Vec<[String; 6]> = rows
        .iter()
        .map(|row| {
            let (_, partitions) = row.partitions().unwrap_or_default();
            // Rounded up, so that a single partition is visible.
            let bar = partitions.saturating_mul(BAR).saturating_add(bar_unit - 1) / bar_unit;
            [
                row.zone.filter(|zone| fits(zone)).unwrap_or_default().to_owned(),
                format!("{} {}", row.health().mark(), row.ids()),
                row.state(),
                "█".repeat(usize::try_from(bar).unwrap_or(0)),
                row.partitions_text(),
                if row.has_controller { "active controller".to_owned() } else { String::new() },
            ]
        })
        .collect();
    let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let mut widths: [usize; 6] = std::array::from_fn(width);
    if !page.has_room(widths.iter().map(|width| width + 2).sum()) {
        widths[BAR_COLUMN] = 0;
    }
    let broker_column = if widths[0] == 0 { 2 } else { widths[0] + 4 };
    for (row, cells) in rows.iter().zip(&cells) {
        if let Some(zone) = row.zone.filter(|zone| !fits(zone)) {
            page.line(2, zone);
        }
        let colour = row.health().colour();
        page.columns(cells, widths, [BOLD, colour, colour, PLAIN, PLAIN, BOLD]);
        if let Some((broker, blocked_by)) = row.blocked() {
            let subject = if row.brokers.len() > 1 { format!("broker {} ", broker.id) } else { String::new() };
            let age = page.age(broker.blocked_since.as_deref()).map_or_default(|age| format!(" for {age}"));
            page.line(broker_column + 2, &format!("{subject}blocked{age}: {blocked_by}"));
            page.remember(blocked_by);
        }
    }
}

fn fits(zone: &str) -> bool {
    zone.chars().count() <= MAX_ZONE_WIDTH
}

/// Brokers that share a line; at least one.
struct Row<'a> {
    /// Only in the first line of a zone.
    zone: Option<&'a str>,
    has_controller: bool,
    brokers: Vec<&'a Broker>,
}

/// The lines, by zone.
fn rows(summary: &Summary) -> Vec<Row<'_>> {
    let is_grouped = summary.brokers.len() > MAX_SINGLE_LINES;
    let mut brokers: Vec<&Broker> = summary.brokers.iter().collect();
    brokers.sort_by_key(|broker| broker.zone.as_deref());
    let mut rows: Vec<Row<'_>> = Vec::new();
    for in_zone in brokers.chunk_by(|one, next| one.zone == next.zone) {
        let first_row = rows.len();
        for broker in in_zone {
            let has_controller = summary.controller == Some(broker.id);
            let is_alike = |row: &&mut Row<'_>| {
                let other = row.brokers[0];
                !row.has_controller && other.state == broker.state && health(other) == health(broker)
            };
            if is_grouped
                && !has_controller
                && let Some(row) = rows[first_row..].iter_mut().find(is_alike)
            {
                row.brokers.push(broker);
                continue;
            }
            let zone = broker.zone.as_deref().filter(|_| rows.len() == first_row);
            rows.push(Row { zone, has_controller, brokers: vec![broker] });
        }
    }
    rows
}

fn health(broker: &Broker) -> Health {
    match (broker.ready, broker.state.as_deref()) {
        (true, Some("Draining" | "Retiring")) => Health::Pending,
        (true, _) => Health::Good,
        (false, _) if broker.blocked_by.is_some() => Health::Bad,
        (false, _) => Health::Pending,
    }
}

impl Row<'_> {
    fn health(&self) -> Health {
        health(self.brokers[0])
    }

    fn ids(&self) -> String {
        if self.brokers.len() > MAX_IDS {
            return count(self.brokers.len(), "broker");
        }
        self.brokers.iter().map(|broker| broker.id.to_string()).collect::<Vec<_>>().join(",")
    }

    fn state(&self) -> String {
        let first = self.brokers[0];
        let state = match (first.state.as_deref(), first.ready) {
            (Some("Running"), false) => "Running, not ready",
            (Some(state), _) => state,
            (None, true) => "Ready",
            (None, false) => "Not ready",
        };
        state.to_owned()
    }

    /// The smallest and the largest number of partitions of a broker.
    fn partitions(&self) -> Option<(i64, i64)> {
        let known = || self.brokers.iter().filter_map(|broker| broker.partitions);
        Some((known().min()?, known().max()?))
    }

    fn partitions_text(&self) -> String {
        match self.partitions() {
            None => String::new(),
            Some((_, most)) if self.brokers.len() == 1 => number(most, "partition"),
            Some((least, most)) if least == most => format!("{} each", number(most, "partition")),
            Some((least, most)) => format!("{least}-{most} partitions"),
        }
    }

    /// The broker that is blocked longest, and by what.
    fn blocked(&self) -> Option<(&Broker, &str)> {
        let blocked = self.brokers.iter().filter_map(|broker| Some((*broker, broker.blocked_by.as_deref()?)));
        blocked.min_by_key(|(broker, _)| broker.blocked_since.as_deref())
    }
}
