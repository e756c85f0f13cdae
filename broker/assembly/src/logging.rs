// SPDX-License-Identifier: Apache-2.0
//! Sets up logging to stderr, and changes its levels while the process runs.
mod line_queue;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use odradek_server::loggers::{LogFilter, TargetLevels};
use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;

use self::line_queue::QueueWriter;
use crate::config::{LogConfig, LogFormat};
use crate::virtual_process;

/// kube-client logs each failed request as an error. Its callers log failures with their context, so its own lines
/// are off by default. The configured filter comes later and takes precedence.
const DEFAULT_FILTER: &str = "kube_client=off";

/// How long the exit waits for the last lines. A working pipe takes a full queue of lines in far less time.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The levels of this process; `None` before [`start`].
static LEVELS: Mutex<Option<Levels>> = Mutex::new(None);

/// The name of a broker's virtual process; `None` if the broker is the only one in its process.
type BrokerName = Option<Arc<str>>;

struct Levels {
    /// The filter of the start.
    configured: String,
    /// The filter in effect.
    present: String,
    /// `present`, parsed.
    targets: Targets,
    /// The levels that administrators have set on each broker. No entry is empty.
    overrides: BTreeMap<BrokerName, TargetLevels>,
    replace: Box<dyn Fn(ProcessFilter) -> Result<(), reload::Error> + Send>,
}

impl Levels {
    fn apply(&self) -> Result<(), reload::Error> {
        let mut by_broker = BTreeMap::new();
        for (broker, overrides) in &self.overrides {
            // The empty target matches all lines, and takes precedence over the default level.
            by_broker.insert(broker.clone(), self.targets.clone().with_targets(overrides.clone()));
        }
        (self.replace)(ProcessFilter { common: self.targets.clone(), by_broker })
    }
}

/// Filters each log line by the levels of the broker whose thread writes it. `odradek dev` runs several brokers.
struct ProcessFilter {
    common: Targets,
    /// Replaces `common` for the brokers that have overrides.
    by_broker: BTreeMap<BrokerName, Targets>,
}

impl<S: Subscriber> Layer<S> for ProcessFilter {
    /// The result is cached, so `enabled` is called only for the lines on which the filters disagree.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let interest = |targets: &Targets| <Targets as Layer<S>>::register_callsite(targets, metadata);
        let common = interest(&self.common);
        let all_agree = self.by_broker.values().all(|targets| interest(targets).is_never() == common.is_never());
        if all_agree { common } else { Interest::sometimes() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, S>) -> bool {
        let enables = |targets: &Targets| <Targets as Layer<S>>::enabled(targets, metadata, context.clone());
        let broker = virtual_process::name();
        match self.by_broker.get(&broker) {
            Some(targets) => enables(targets),
            // The thread pools for the disk and for expensive requests have no name, so their line may be any broker's.
            None => enables(&self.common) || (broker.is_none() && self.by_broker.values().any(enables)),
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.by_broker.values().chain([&self.common]).filter_map(<Targets as Layer<S>>::max_level_hint).max()
    }
}

/// One broker's access to the filter of the process. Has no effect before [`start`].
#[derive(Debug)]
pub(crate) struct BrokerFilter(BrokerName);

impl BrokerFilter {
    /// The filter of the broker to which the calling thread belongs.
    pub(crate) fn of_this_thread() -> Self {
        Self(virtual_process::name())
    }
}

impl LogFilter for BrokerFilter {
    fn configured(&self) -> TargetLevels {
        let levels = LEVELS.lock();
        let Some(levels) = levels.as_ref() else { return TargetLevels::new() };
        let root = levels.targets.default_level().map(|level| (String::new(), level));
        root.into_iter().chain(levels.targets.clone()).collect()
    }

    fn set_overrides(&self, overrides: TargetLevels) {
        let mut levels = LEVELS.lock();
        let Some(levels) = levels.as_mut() else { return };
        if !overrides.is_empty() {
            levels.overrides.insert(self.0.clone(), overrides);
        } else if levels.overrides.remove(&self.0).is_none() {
            return;
        }
        if let Err(error) = levels.apply() {
            tracing::warn!(%error, "cannot change the log levels; keeping the present ones");
        }
    }
}

/// Why logging could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is invalid.
    #[error(transparent)]
    Filter(#[from] tracing_subscriber::filter::ParseError),
    /// The process has another subscriber.
    #[error(transparent)]
    Taken(#[from] tracing_subscriber::util::TryInitError),
    /// The filter could not be replaced.
    #[error(transparent)]
    Reload(#[from] reload::Error),
    /// The thread that writes the lines could not be started.
    #[error("cannot start the thread for log lines")]
    Thread(#[source] std::io::Error),
}

/// Sets up logging for the process, which must call [`finish`] before it exits. RUST_LOG takes precedence over the configured level.
///
/// # Errors
/// Returns [`LoggingError::Filter`] if the level is not a valid filter, [`LoggingError::Taken`] if the process
/// already has a tracing subscriber, and [`LoggingError::Thread`] if the system has no further thread.
pub fn start(config: &LogConfig) -> Result<(), LoggingError> {
    let level = match std::env::var("RUST_LOG") {
        Ok(level) if !level.is_empty() => level,
        _ => config.level.clone().unwrap_or_else(|| "info".to_owned()),
    };
    // Threads of a killed broker fail until they end. A killed process would log nothing.
    let writer = (|| QueueWriter).with_filter(|_| !virtual_process::is_killed());
    // The subscriber would print its own errors directly to stderr, which can block or panic.
    let builder = tracing_subscriber::fmt().log_internal_errors(false).with_max_level(Level::TRACE).with_writer(writer);
    match config.format {
        LogFormat::Text => install(builder.with_ansi(std::io::stderr().is_terminal()).finish(), level),
        LogFormat::Json => install(builder.json().flatten_event(true).finish(), level),
    }
}

/// Writes the last line of the process, which must end with a line feed, after all log lines. Gives up after a short time if
/// stderr is blocked, so that the process can exit.
pub fn finish(last_line: Option<&str>) {
    let is_started = LEVELS.lock().is_some();
    if is_started {
        line_queue::finish(last_line, FINISH_TIMEOUT);
    } else if let Some(line) = last_line {
        _ = std::io::stderr().write_all(line.as_bytes());
    }
}

fn install(subscriber: impl Subscriber + Send + Sync, configured: String) -> Result<(), LoggingError> {
    let targets = filter(&configured)?;
    let (filter, handle) = reload::Layer::new(ProcessFilter { common: targets.clone(), by_broker: BTreeMap::new() });
    subscriber.with(filter).try_init()?;
    line_queue::start().map_err(LoggingError::Thread)?;
    let replace = Box::new(move |filter: ProcessFilter| handle.reload(filter));
    let levels = Levels { present: configured.clone(), configured, targets, overrides: BTreeMap::new(), replace };
    *LEVELS.lock() = Some(levels);
    Ok(())
}

fn filter(levels: &str) -> Result<Targets, LoggingError> {
    Ok(format!("{DEFAULT_FILTER},{levels}").parse()?)
}

/// Changes the levels of the process to a filter in the syntax of RUST_LOG; `None` restores those of the start. Has no
/// effect before [`start`]. The overrides of the brokers stay.
pub(crate) fn set_levels(wanted: Option<&str>) -> Result<(), LoggingError> {
    let mut levels = LEVELS.lock();
    let Some(levels) = levels.as_mut() else { return Ok(()) };
    let wanted = wanted.unwrap_or(&levels.configured);
    if wanted != levels.present {
        levels.targets = filter(wanted)?;
        levels.apply()?;
        wanted.clone_into(&mut levels.present);
        tracing::info!(levels = wanted, "changed the log levels");
    }
    Ok(())
}
