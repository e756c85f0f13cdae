// SPDX-License-Identifier: Apache-2.0
//! The table of gaps, and their limits.

use crate::check::ClientGaps;
#[cfg(doc)]
use crate::writer::Client;
use std::fmt::Write as _;

/// Limit of the median after kills, in seconds. The client's own pause is added ([`Client::back_off`]).
pub(crate) const MAX_MEDIAN: f64 = 0.15;
/// With fewer kills the median says little.
const MEDIAN_KILLS: usize = 5;

/// Smallest value, median and largest value. `None` without values.
fn summary(gaps: &[f64]) -> Option<(f64, f64, f64)> {
    let mut sorted = gaps.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (smallest, largest) = (*sorted.first()?, *sorted.last()?);
    let median = f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
    Some((smallest, median, largest))
}

/// The events that have a limit, by their names.
fn kills(gaps: &ClientGaps) -> [(&'static str, &[f64]); 3] {
    [
        ("leader lost", &gaps.leader_lost),
        ("controller lost", &gaps.controller_lost),
        ("controller that leads lost", &gaps.controller_and_leader_lost),
    ]
}

/// A row for each client: the longest gaps of its partitions, as minimum / median / maximum.
pub(crate) fn table(all: &[ClientGaps]) -> String {
    let mut table =
        "Longest time without an acknowledgement of a partition, in seconds: minimum / median / maximum\n\n".to_owned();
    table += "client        leader lost          controller lost      controller that led  broker is back        records  failed\n";
    for gaps in all {
        let _ = write!(table, "{:12}", gaps.client.name());
        for (_, of_event) in kills(gaps).into_iter().chain([("", gaps.broker_back.as_slice())]) {
            let cell = summary(of_event).map_or_else(
                || "-".to_owned(),
                |(smallest, median, largest)| format!("{smallest:.2} / {median:.2} / {largest:.2}"),
            );
            let _ = write!(table, "  {cell:19}");
        }
        let _ = writeln!(table, "  {:7}  {:6}", gaps.records, gaps.failed);
    }
    table
}

/// Each limit that was exceeded: that of the median, and that of a single gap, in seconds.
pub(crate) fn exceeded(all: &[ClientGaps], median_limit: Option<f64>, longest: f64) -> Vec<String> {
    let mut exceeded = Vec::new();
    for gaps in all {
        for (event, of_event) in kills(gaps) {
            let Some((_, median, largest)) = summary(of_event) else { continue };
            let median_limit = median_limit.filter(|_| of_event.len() >= MEDIAN_KILLS);
            for (what, value, limit) in [("median", median, median_limit), ("maximum", largest, Some(longest))] {
                let Some(limit) = limit.map(|limit| limit + gaps.client.back_off()) else { continue };
                if value > limit {
                    exceeded.push(format!("{}, {event}: {what} {value:.2} s, at most {limit:.2}", gaps.client.name()));
                }
            }
        }
        if gaps.failed > 0 {
            exceeded.push(format!("{}: {} records failed", gaps.client.name(), gaps.failed));
        }
    }
    exceeded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_is_between_the_middle_ones() {
        assert_eq!(summary(&[0.4, 0.1, 0.2, 0.3]), Some((0.1, 0.25, 0.4)));
        assert_eq!(summary(&[0.3, 0.1, 0.2]), Some((0.1, 0.2, 0.3)));
        assert_eq!(summary(&[]), None);
    }
}
