// SPDX-License-Identifier: Apache-2.0
//! The log levels that administrators set on a running broker (KIP-412). Must not depend on the wire protocol.
//!
//! A logger can have three levels: the configured one, an override, and a temporary override. The last of these that
//! exists applies. A logger without any level inherits the level of its longest prefix that has one.
//!
//! Overrides exist only in the memory of one broker, as in Kafka. So they need no controller, and a restart removes them.
mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{MonotonicTime, Principal};
use odradek_platform::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::level_filters::LevelFilter;

pub(crate) use self::names::ROOT_LOGGER;

/// More than two overrides for each built-in logger and for each of the 32 loggers of `spec.logging`. A bound is needed
/// because an override outlives the configuration that has named its logger.
const MAX_OVERRIDES: usize = 256;
/// Clients choose the durations, which can exceed the range of the runtime's timers.
const MAX_EXPIRY_WAIT: Duration = Duration::from_hours(1);

/// Levels by prefix of the target. The empty prefix matches all log lines.
pub type TargetLevels = BTreeMap<String, LevelFilter>;

/// The filter that decides which of a broker's log lines are written.
pub trait LogFilter: Send + Sync + std::fmt::Debug + 'static {
    /// The levels from the configuration or from the operator.
    fn configured(&self) -> TargetLevels;

    /// Replaces all overrides. Each takes precedence over the configured level of the same target.
    fn set_overrides(&self, overrides: TargetLevels);
}

/// A level with its name in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Level {
    pub(crate) name: &'static str,
    filter: LevelFilter,
}

impl Level {
    /// The broker logs fatal errors as errors, so `FATAL` must not hide those.
    pub(crate) const ALL: [Self; 6] = [
        Self { name: "TRACE", filter: LevelFilter::TRACE },
        Self { name: "DEBUG", filter: LevelFilter::DEBUG },
        Self { name: "INFO", filter: LevelFilter::INFO },
        Self { name: "WARN", filter: LevelFilter::WARN },
        Self { name: "ERROR", filter: LevelFilter::ERROR },
        Self { name: "FATAL", filter: LevelFilter::ERROR },
    ];
    /// Only the configuration can switch a logger off.
    const OFF: Self = Self { name: "OFF", filter: LevelFilter::OFF };

    fn of(filter: LevelFilter) -> Self {
        Self::ALL.into_iter().find(|level| level.filter == filter).unwrap_or(Self::OFF)
    }
}

/// A change of one logger.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LevelChange {
    Set(Level),
    /// Sets a level until the given time, when the previous level returns.
    SetUntil(Level, MonotonicTime),
    /// Removes both overrides.
    Reset,
}

/// Where the level of a logger comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LevelSource {
    Inherited,
    Configured,
    Override,
    OverrideUntil(MonotonicTime),
}

/// A logger with the level that applies to it.
#[derive(Debug)]
pub(crate) struct Logger {
    pub(crate) name: String,
    /// The broker's own name for the logger, if `name` is Kafka's.
    pub(crate) alias_of: Option<String>,
    pub(crate) level: Level,
    pub(crate) source: LevelSource,
}

/// The overrides by target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Overrides {
    lasting: BTreeMap<String, Level>,
    temporary: BTreeMap<String, (Level, MonotonicTime)>,
}

impl Overrides {
    /// The temporary overrides come last, so that they replace the others in a map.
    fn levels(&self) -> impl Iterator<Item = (String, (Level, LevelSource))> {
        let lasting = self.lasting.iter().map(|(target, &level)| (target.clone(), (level, LevelSource::Override)));
        let temporary = self.temporary.iter();
        lasting
            .chain(temporary.map(|(target, &(level, end))| (target.clone(), (level, LevelSource::OverrideUntil(end)))))
    }
}

/// The loggers of a broker. The default, for tests and the simulation, has no effect on the log lines of the process.
#[derive(Debug, Default)]
pub struct Loggers {
    filter: Option<Box<dyn LogFilter>>,
    overrides: Mutex<Overrides>,
    /// Wakes [`Self::run_expiry`].
    changed: Notify,
}

impl Loggers {
    /// Removes the overrides that an earlier instance of the broker has left in the filter.
    pub fn new(filter: Box<dyn LogFilter>) -> Self {
        filter.set_overrides(TargetLevels::new());
        Self { filter: Some(filter), ..Self::default() }
    }

    /// All loggers, ordered by name.
    pub(crate) fn list(&self) -> Vec<Logger> {
        let configured = self.configured().into_iter();
        let mut levels: BTreeMap<String, (Level, LevelSource)> =
            configured.map(|(target, filter)| (target, (Level::of(filter), LevelSource::Configured))).collect();
        levels.extend(self.overrides.lock().levels());
        let mut known: BTreeSet<String> = levels.keys().filter(|target| !target.is_empty()).cloned().collect();
        known.extend(names::built_in().into_iter().map(str::to_owned));
        let describe = |name: String| {
            let target = names::target(&name);
            // Of two prefixes, the longer one comes later in the map.
            let (level, source) = match levels.iter().rfind(|(prefix, _)| target.starts_with(prefix.as_str())) {
                Some((prefix, &own)) if prefix == target => own,
                Some((_, &(level, _))) => (level, LevelSource::Inherited),
                None => (Level::OFF, LevelSource::Inherited),
            };
            let alias_of = (!target.is_empty() && target != name).then(|| target.to_owned());
            Logger { name, alias_of, level, source }
        };
        known.into_iter().map(describe).collect()
    }

    /// Applies all changes or none. The caller has checked that [`Self::list`] contains their loggers.
    ///
    /// # Errors
    /// Returns the reason as text if there would be too many overrides.
    pub(crate) fn change(&self, changes: &[(&str, LevelChange)], principal: &Principal) -> Result<(), String> {
        let configured_root = self.configured().get("").copied().map(Level::of);
        let mut present = self.overrides.lock();
        let mut next = present.clone();
        for &(logger, change) in changes {
            let target = names::target(logger);
            next.temporary.remove(target);
            match change {
                LevelChange::SetUntil(level, end) => {
                    next.temporary.insert(target.to_owned(), (level, end));
                }
                // Kafka's tools cannot remove the level of the root logger, so their users set the old level again. That
                // must not leave an override that hides later changes of the configuration.
                LevelChange::Set(level) if logger != ROOT_LOGGER || configured_root != Some(level) => {
                    next.lasting.insert(target.to_owned(), level);
                }
                LevelChange::Set(_) | LevelChange::Reset => {
                    next.lasting.remove(target);
                }
            }
        }
        if next.lasting.len() + next.temporary.len() > MAX_OVERRIDES {
            return Err(format!("at most {MAX_OVERRIDES} log levels can be set at run time; remove some first"));
        }
        if next != *present {
            *present = next;
            // A warning, as in Kafka. Either the old or the new levels may hide warnings, so the order depends on them.
            let report =
                || tracing::warn!(%principal, overrides = summary(&present), "a client changed the log levels");
            if tracing::enabled!(tracing::Level::WARN) {
                report();
                self.apply(&present);
            } else {
                self.apply(&present);
                report();
            }
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Removes the temporary overrides that have ended, and returns the time until the next one ends.
    pub fn expire(&self, now: MonotonicTime) -> Option<Duration> {
        let mut overrides = self.overrides.lock();
        let before = overrides.temporary.len();
        overrides.temporary.retain(|_, (_, end)| *end > now);
        if overrides.temporary.len() < before {
            self.apply(&overrides);
            tracing::info!(overrides = summary(&overrides), "a temporary log level ended; restored the previous one");
        }
        let next = overrides.temporary.values().map(|(_, end)| end.millis_since(now)).min()?;
        Some(Duration::from_millis(next.unsigned_abs()))
    }

    /// Ends each temporary override when it is due. Never returns.
    pub async fn run_expiry(&self, clock: &dyn Clock) {
        loop {
            if let Some(wait) = self.expire(clock.monotonic()) {
                let _ = tokio::time::timeout(wait.min(MAX_EXPIRY_WAIT), self.changed.notified()).await;
            } else {
                self.changed.notified().await;
            }
        }
    }

    fn configured(&self) -> TargetLevels {
        match &self.filter {
            Some(filter) => filter.configured(),
            None => TargetLevels::from([(String::new(), LevelFilter::INFO)]),
        }
    }

    fn apply(&self, overrides: &Overrides) {
        if let Some(filter) = &self.filter {
            filter.set_overrides(overrides.levels().map(|(target, (level, _))| (target, level.filter)).collect());
        }
    }
}

/// The overrides as the field of a log line: `root=WARN, odradek_net=DEBUG (temporary)`.
fn summary(overrides: &Overrides) -> String {
    let entries = overrides.levels().map(|(target, (level, source))| {
        let logger = if target.is_empty() { ROOT_LOGGER } else { target.as_str() };
        let note = if matches!(source, LevelSource::OverrideUntil(_)) { " (temporary)" } else { "" };
        format!("{logger}={}{note}", level.name)
    });
    entries.collect::<Vec<_>>().join(", ")
}
