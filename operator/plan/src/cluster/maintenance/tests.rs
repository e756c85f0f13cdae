// SPDX-License-Identifier: Apache-2.0
//! Compares random windows with a wall clock that is read every half hour, around the changes of daylight saving time.

use k8s_openapi::jiff::SignedDuration;
use odradek_harness::Random;
use serde_json::{Value, json};

use super::*;

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
/// Rules in the format of POSIX, each with two days on which the clock changes. The second zone changes at midnight, and the
/// third one by half an hour.
const ZONES: [(&str, [&str; 2]); 3] = [
    (BERLIN, ["2027-03-28", "2027-10-31"]),
    ("<-04>4<-03>,M9.1.6/24,M4.1.6/24", ["2027-04-04", "2027-09-05"]),
    ("<+1030>-10:30<+11>-11,M10.1.0,M4.1.0", ["2027-04-04", "2027-10-03"]),
];
const TICK: SignedDuration = SignedDuration::from_mins(30);
const TICKS_PER_DAY: usize = 48;

fn spec(windows: &Value) -> Maintenance {
    serde_json::from_value(json!({"timeZone": "Europe/Berlin", "windows": windows})).unwrap()
}

fn in_berlin(spec: &Maintenance, now: &str) -> Result<WindowState, ValidationError> {
    WindowState::at(Some(spec), Some(&TimeZone::posix(BERLIN).unwrap()), now.parse().unwrap())
}

/// Most windows begin or end in the hours and on the days in which clocks change.
fn random_window(random: &mut Random) -> MaintenanceWindow {
    let mut time = || {
        let span = [10, 10, 48][random.between(0, 3) as usize];
        let tick = (46 + random.between(0, span)) % 48;
        format!("{:02}:{:02}", tick / 2, tick % 2 * 30)
    };
    let (start, end) = (time(), time());
    let days = Day::ALL.into_iter().filter(|day| random.between(0, if *day == Day::Sunday { 2 } else { 6 }) == 0);
    MaintenanceWindow { days: days.collect(), start, end }
}

/// Whether a reading of the clock lies in the window.
fn contains(window: &MaintenanceWindow, clock: DateTime) -> bool {
    let is_listed = |date: Date| {
        let name = date.strftime("%A").to_string();
        window.days.is_empty() || window.days.iter().any(|day| json!(day) == name)
    };
    let time = clock.strftime("%H:%M").to_string();
    if window.start < window.end {
        is_listed(clock.date()) && window.start <= time && time < window.end
    } else {
        (is_listed(clock.date()) && window.start <= time)
            || (is_listed(clock.date().yesterday().unwrap()) && time < window.end)
    }
}

#[test]
fn a_window_is_open_while_the_latest_reading_of_the_clock_lies_in_it() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let (rules, changes) = ZONES[seed as usize % ZONES.len()];
        let zone = TimeZone::posix(rules).unwrap();
        let windows: Vec<_> = (0..random.between(1, 3)).map(|_| random_window(&mut random)).collect();
        let spec = spec(&json!(windows));
        let change: Timestamp = format!("{}T00:00:00Z", changes[random.between(0, 2) as usize]).parse().unwrap();
        let mut latest = DateTime::MIN;
        let readings = (-8 * 48..17 * 48).map(|tick| {
            let now = change + TICK * tick;
            latest = latest.max(zone.to_datetime(now));
            (now, windows.iter().any(|window| contains(window, latest)))
        });
        let readings: Vec<(Timestamp, bool)> = readings.collect();
        // The day before the change and the day of the change in full, and samples of the week before them.
        let checked = (0..7 * TICKS_PER_DAY).step_by(23).chain(7 * TICKS_PER_DAY..9 * TICKS_PER_DAY);
        for index in checked {
            let (now, is_open) = readings[index];
            let state = WindowState::at(Some(&spec), Some(&zone), now).unwrap();
            let context = format!("seed {seed}, {rules}, {now}, {windows:?}: {state:?}");
            assert_eq!(state.is_closed(), !is_open, "{context}");
            let expected = readings[index..].iter().find(|(_, later)| *later != is_open).map(|(time, _)| *time);
            let found = state.next_change().unwrap();
            if is_open {
                // Another window may be open by then.
                assert!(now < found && expected.is_none_or(|closes| found <= closes), "{context}");
            } else {
                assert_eq!(Some(found), expected, "{context}");
            }
        }
    }
}

#[test]
fn a_window_in_the_skipped_hour_opens_a_week_later() {
    let spec = spec(&json!([{"days": ["Sunday"], "start": "02:00", "end": "03:00"}]));
    let state = in_berlin(&spec, "2027-03-21T02:00:00Z").unwrap();
    let expected = "the maintenance window that opens on Sunday, 2027-04-04 at 02:00 (Europe/Berlin)";
    assert_eq!(state.awaited().as_deref(), Some(expected));
    let expected = json!({"windowStart": "2027-04-04T00:00:00Z", "windowEnd": "2027-04-04T01:00:00Z"});
    assert_eq!(json!(state.status()), expected);
}

#[test]
fn an_error_names_its_field() {
    let error = |windows| in_berlin(&spec(&windows), "2027-01-01T00:00:00Z").unwrap_err().message;
    assert!(error(json!([])).starts_with("spec.maintenance.windows: "));
    assert!(error(json!([{"start": "01:00", "end": "24:00"}])).starts_with("spec.maintenance.windows[0].end: "));
    let unknown = WindowState::at(Some(&spec(&json!([]))), None, Timestamp::UNIX_EPOCH).unwrap_err();
    assert!(unknown.message.starts_with("spec.maintenance.timeZone: "));
}

#[test]
fn no_file_outside_of_the_database_is_read() {
    for (name, is_read) in [("Etc/GMT+1", true), ("/Etc", false), ("Etc/../../X", false), ("", false)] {
        let spec = Maintenance { time_zone: Some(name.into()), windows: Vec::new() };
        assert_eq!(zone_to_read(Some(&spec)).is_some(), is_read, "{name}");
    }
}
