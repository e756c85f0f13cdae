// SPDX-License-Identifier: Apache-2.0
//! Decides whether a maintenance window is open, and when that changes. Does no I/O.
//!
//! A window opens when the local clock first reaches its start, and closes when the clock first reaches its end. Daylight saving
//! time can therefore lengthen or shorten a window, but never opens it twice or keeps it open beyond its end.
//!
//! `rollout`, `rebalance` and `balancing` each decide which part of their work can wait.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::civil::{self, Date, DateTime};
use k8s_openapi::jiff::tz::{AmbiguousOffset, TimeZone};
use k8s_openapi::jiff::{Timestamp, ToSpan as _};
use odradek_crds::maintenance::{Day, Maintenance, MaintenanceStatus, MaintenanceWindow};

use crate::failure::ValidationError;

/// Reason of the conditions, and state of a rollout or rebalance, while work waits for a window.
pub const WAITING: &str = "WaitingForMaintenanceWindow";

/// The default time zone, which needs no database.
const UTC: &str = "UTC";
/// Number of days in which the next window is searched: yesterday, today, and two weeks, since a weekly window can fall into
/// the hour that the clock skips.
const SEARCHED_DAYS: usize = 16;

/// Whether work that can wait may start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WindowState {
    /// The Cluster has no windows, so nothing waits.
    #[default]
    Unrestricted,
    /// This window is open.
    Open(MaintenanceStatus),
    /// No window is open.
    Closed {
        /// The next window.
        next: MaintenanceStatus,
        /// Its start in the Cluster's time zone, for messages.
        local_start: String,
    },
    /// `spec.maintenance` is invalid. No window opens, so that a typing error causes no restart at an unexpected time.
    Invalid,
}

impl WindowState {
    /// The state at `now`. `rules` belong to the time zone that [`zone_to_read`] names, if the database contains it.
    ///
    /// # Errors
    /// Fails if the time zone is unknown, a time of day is invalid, or no window ever opens.
    pub fn at(spec: Option<&Maintenance>, rules: Option<&TimeZone>, now: Timestamp) -> Result<Self, ValidationError> {
        let Some(spec) = spec else { return Ok(Self::Unrestricted) };
        let name = spec.time_zone.as_deref().unwrap_or(UTC);
        let zone = if name == UTC { Some(TimeZone::UTC) } else { rules.cloned() };
        let zone = zone.ok_or_else(|| {
            invalid(&format!(
                "timeZone: the operator's time zone database does not contain {name:?}; use a name such as Europe/Berlin"
            ))
        })?;
        let yesterday = zone.to_datetime(now).date().saturating_sub(1.day());
        let mut candidates = Vec::new();
        for (index, window) in spec.windows.iter().enumerate() {
            let times = (time_of_day(index, "start", &window.start)?, time_of_day(index, "end", &window.end)?);
            let dates = yesterday.series(1.day()).take(SEARCHED_DAYS).filter(|date| opens_on(window, *date));
            candidates.extend(dates.filter_map(|date| period(&zone, date, times)).filter(|(_, end)| now < *end));
        }
        let (start, end) = candidates.into_iter().min().ok_or_else(|| invalid("windows: none opens; add a window"))?;
        let window = MaintenanceStatus { window_start: Time(start), window_end: Time(end) };
        if start <= now {
            return Ok(Self::Open(window));
        }
        let local_start = format!("{} ({name})", zone.to_datetime(start).strftime("%A, %Y-%m-%d at %H:%M"));
        Ok(Self::Closed { next: window, local_start })
    }

    /// Whether work that can wait has to wait.
    pub fn is_closed(&self) -> bool {
        matches!(self, Self::Closed { .. } | Self::Invalid)
    }

    /// What such work waits for, as the text that follows "waits for" in a message; `None` if it may start.
    pub fn awaited(&self) -> Option<String> {
        match self {
            Self::Unrestricted | Self::Open(_) => None,
            Self::Closed { local_start, .. } => Some(format!("the maintenance window that opens on {local_start}")),
            Self::Invalid => Some("a correction of spec.maintenance".into()),
        }
    }

    /// The value of `status.maintenance`.
    pub fn status(&self) -> Option<&MaintenanceStatus> {
        match self {
            Self::Open(window) | Self::Closed { next: window, .. } => Some(window),
            Self::Unrestricted | Self::Invalid => None,
        }
    }

    /// When the open window closes, or the next one opens. No watch reports that.
    pub fn next_change(&self) -> Option<Timestamp> {
        self.status().map(|window| if self.is_closed() { window.window_start.0 } else { window.window_end.0 })
    }
}

/// The time zone whose rules [`WindowState::at`] needs, as a relative path in the database. The API server rejects names that
/// could leave the database's directory, but a definition may have been edited, so they are also ignored here.
pub fn zone_to_read(spec: Option<&Maintenance>) -> Option<&str> {
    let is_relative = |name: &str| name.split('/').all(|part| part.starts_with(|c: char| c.is_ascii_uppercase()));
    spec?.time_zone.as_deref().filter(|name| *name != UTC && is_relative(name))
}

fn invalid(problem: &str) -> ValidationError {
    let message = format!("spec.maintenance.{problem}; until then, no maintenance window opens");
    ValidationError { reason: "InvalidMaintenance", message }
}

fn time_of_day(index: usize, field: &str, text: &str) -> Result<civil::Time, ValidationError> {
    civil::Time::strptime("%H:%M", text)
        .map_err(|_| invalid(&format!("windows[{index}].{field}: {text:?} is no time of day; use 00:00 to 23:59")))
}

fn opens_on(window: &MaintenanceWindow, date: Date) -> bool {
    window.days.is_empty() || window.days.contains(&Day::ALL[date.weekday().to_monday_zero_offset() as usize])
}

/// Start and end of the window that opens on this date; `None` if the clock skips all of it.
fn period(zone: &TimeZone, date: Date, (start, end): (civil::Time, civil::Time)) -> Option<(Timestamp, Timestamp)> {
    let last_date = if end > start { date } else { date.tomorrow().ok()? };
    let (opens, closes) = (reached(zone, date.to_datetime(start))?, reached(zone, last_date.to_datetime(end))?);
    (opens < closes).then_some((opens, closes))
}

/// The first moment at which the clock shows this local time or a later one.
fn reached(zone: &TimeZone, local: DateTime) -> Option<Timestamp> {
    let candidates = zone.to_ambiguous_timestamp(local);
    let earlier = candidates.earlier().ok()?;
    match candidates.offset() {
        AmbiguousOffset::Gap { .. } => zone.following(earlier).next().map(|jump| jump.timestamp()),
        _ => Some(earlier),
    }
}

#[cfg(test)]
mod tests;
