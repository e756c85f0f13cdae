// SPDX-License-Identifier: Apache-2.0
//! Converts `maintenanceTimeWindows`. Each entry is a cron expression of Quartz that matches all moments of a window, in UTC.
//! For example, `* * 0-1 ? * SUN` stands for Sunday from 00:00 to 02:00.

use std::collections::BTreeSet;

use odradek_crds::maintenance::{Day, MAX_WINDOWS, MaintenanceWindow};
use serde_json::{Value, json};

use super::field::Field;
use crate::Severity;

/// Quartz numbers these days from 1.
const DAY_NAMES: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const HOURS: usize = 24;

/// The value of `spec.maintenance`; null if no window can be converted.
pub(super) fn convert(given: &Field<'_>) -> Value {
    let mut windows = Vec::new();
    for field in given.items() {
        let Some(expression) = field.text() else { continue };
        match parse(expression).filter(|parsed| windows.len() + parsed.len() <= MAX_WINDOWS) {
            Some(parsed) => windows.extend(parsed),
            None => field.lose(&format!(
                "only up to {MAX_WINDOWS} periods of whole hours on days of the week are converted; add this one to \
                 spec.maintenance.windows"
            )),
        }
    }
    if windows.is_empty() {
        return Value::Null;
    }
    given.remark(
        Severity::Note,
        "spec.maintenance also postpones the restarts for a changed spec, and copies of replicas; remove it if these should \
         not wait (docs/guides/maintenance.md)",
    );
    json!({"timeZone": "UTC", "windows": windows})
}

/// One window for each series of consecutive hours; `None` if the expression selects anything but hours and days of the week.
fn parse(expression: &str) -> Option<Vec<MaintenanceWindow>> {
    let expression = expression.to_ascii_uppercase();
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let ["*" | "0-59", "*" | "0-59", hours, "*" | "?", "*", days, ref year @ ..] = fields[..] else { return None };
    if !matches!(year, [] | ["*"]) {
        return None;
    }
    let hours = selected(hours, HOURS, |hour| hour.parse().ok())?;
    let days = selected(days, DAY_NAMES.len(), |day| {
        DAY_NAMES.iter().position(|name| *name == day).or_else(|| day.parse::<usize>().ok()?.checked_sub(1))
    })?;
    let listed = (1..).zip(Day::ALL).filter(|(number, _)| days.contains(&(number % DAY_NAMES.len())));
    let days: Vec<Day> = if days.len() == DAY_NAMES.len() { Vec::new() } else { listed.map(|(_, day)| day).collect() };
    let time = |hour: usize| format!("{:02}:00", hour % HOURS);
    let hours = Vec::from_iter(hours);
    let windows = hours.chunk_by(|hour, next| hour + 1 == *next).map(|series| MaintenanceWindow {
        days: days.clone(),
        start: time(series[0]),
        end: time(series[0] + series.len()),
    });
    Some(windows.collect())
}

/// The values below `count` that a list of values and ranges selects. A range such as `22-2` wraps around.
fn selected(list: &str, count: usize, parse: impl Fn(&str) -> Option<usize>) -> Option<BTreeSet<usize>> {
    if matches!(list, "*" | "?") {
        return Some((0..count).collect());
    }
    let mut values = BTreeSet::new();
    for item in list.split(',') {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let value = |text| parse(text).filter(|value| *value < count);
        let (first, last) = (value(first)?, value(last)?);
        values.extend((0..=(last + count - first) % count).map(|step| (first + step) % count));
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_hours_on_days_of_the_week_are_converted() {
        let converted = |expression| {
            let describe = |window: MaintenanceWindow| format!("{:?} {}-{}", window.days, window.start, window.end);
            parse(expression).map(|windows| windows.into_iter().map(describe).collect::<Vec<_>>().join(", "))
        };
        for (expression, expected) in [
            ("* * 0-1 ? * SUN,mon *", "[Monday, Sunday] 00:00-02:00"),
            ("* 0-59 8,9,14 * * ?", "[] 08:00-10:00, [] 14:00-15:00"),
            ("* * * ? * 7-1", "[Saturday, Sunday] 00:00-00:00"),
            // The hours after midnight belong to the same day of the week.
            ("* * 22-1 ? * FRI", "[Friday] 00:00-02:00, [Friday] 22:00-00:00"),
        ] {
            assert_eq!(converted(expression).as_deref(), Some(expected), "{expression}");
        }
        let others = ["* 0-29 2 ? * *", "* * 0/2 ? * *", "* * 24 ? * *", "* * 2 1 * ?", "* * 2 ? * 6#3", "* * 2 ? * 0"];
        for expression in others.into_iter().chain(["* * 2 ? * * 2030", "* 2 * * *", ""]) {
            assert_eq!(converted(expression), None, "{expression}");
        }
    }
}
