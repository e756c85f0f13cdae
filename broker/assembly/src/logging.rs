// SPDX-License-Identifier: Apache-2.0
//! Sets up logging to stderr, and changes its levels while the process runs.
use std::io::IsTerminal as _;

use parking_lot::Mutex;
use tracing::{Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::config::{LogConfig, LogFormat};
use crate::virtual_process;

/// kube-client logs each failed request as an error. Its callers log failures with their context, so its own lines
/// are off by default. The configured filter comes later and takes precedence.
const DEFAULT_FILTER: &str = "kube_client=off";

/// The levels of this process; `None` before [`start`].
static LEVELS: Mutex<Option<Levels>> = Mutex::new(None);

struct Levels {
    /// The filter of the start.
    configured: String,
    /// The filter in effect.
    present: String,
    replace: Box<dyn Fn(Targets) -> Result<(), reload::Error> + Send>,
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
}

/// Sets up logging for the process. RUST_LOG takes precedence over the configured level.
///
/// # Errors
/// Returns [`LoggingError::Filter`] if the level is not a valid filter, and [`LoggingError::Taken`] if the process
/// already has a tracing subscriber.
pub fn start(config: &LogConfig) -> Result<(), LoggingError> {
    let level = match std::env::var("RUST_LOG") {
        Ok(level) if !level.is_empty() => level,
        _ => config.level.clone().unwrap_or_else(|| "info".to_owned()),
    };
    // Threads of a killed broker fail until they end. A killed process would log nothing.
    let writer = std::io::stderr.with_filter(|_| !virtual_process::is_killed());
    // A line that cannot be written is lost. The report of that error would go to stderr too, and panic.
    let builder = tracing_subscriber::fmt().log_internal_errors(false).with_max_level(Level::TRACE).with_writer(writer);
    match config.format {
        LogFormat::Text => install(builder.with_ansi(std::io::stderr().is_terminal()).finish(), level),
        LogFormat::Json => install(builder.json().flatten_event(true).finish(), level),
    }
}

fn install(subscriber: impl Subscriber + Send + Sync, configured: String) -> Result<(), LoggingError> {
    let (filter, handle) = reload::Layer::new(filter(&configured)?);
    subscriber.with(filter).try_init()?;
    let replace = Box::new(move |filter| handle.reload(filter));
    let levels = Levels { present: configured.clone(), configured, replace };
    *LEVELS.lock() = Some(levels);
    Ok(())
}

fn filter(levels: &str) -> Result<Targets, LoggingError> {
    Ok(format!("{DEFAULT_FILTER},{levels}").parse()?)
}

/// Changes the levels of the process to a filter in the syntax of RUST_LOG; `None` restores those of the start. Has no
/// effect before [`start`].
pub(crate) fn set_levels(wanted: Option<&str>) -> Result<(), LoggingError> {
    let mut levels = LEVELS.lock();
    let Some(levels) = levels.as_mut() else { return Ok(()) };
    let wanted = wanted.unwrap_or(&levels.configured);
    if wanted != levels.present {
        (levels.replace)(filter(wanted)?)?;
        wanted.clone_into(&mut levels.present);
        tracing::info!(levels = wanted, "changed the log levels");
    }
    Ok(())
}
