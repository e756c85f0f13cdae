// SPDX-License-Identifier: Apache-2.0
//! The resource type BROKER_LOGGER of DescribeConfigs and IncrementalAlterConfigs (KIP-412, `RuntimeLoggerManager`).
//!
//! Besides Kafka's levels, a value can be a level with a duration, such as `DEBUG for 10m`, or `DEFAULT`. Every client can
//! send these, and Kafka rejects them, so a duration is never ignored.
use odradek_model::{MonotonicTime, Principal};
use odradek_wire::messages::{
    AlterConfigOp, AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig, ConfigSource,
    DescribeConfigsResourceResult,
};
use odradek_wire::{ErrorCode, Text};

use super::ApiError;
use super::setting_changes::{accepted, invalid, refused, truncated};
use crate::broker::Broker;
use crate::loggers::{Level, LevelChange, LevelSource, Logger, ROOT_LOGGER};

/// The value that restores the configured level. Unlike a deletion, it is allowed for the root logger.
const DEFAULT_LEVEL: &str = "DEFAULT";
/// Limits the list of loggers in an error message, which must fit into 32,767 bytes even with 4 bytes for each character.
const MAX_LIST_CHARACTERS: usize = 7000;

/// All loggers of the broker with this id, which must be this broker.
pub(super) fn describe(broker: &Broker, id: &str) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    check_id(broker, id)?;
    let now = broker.platform.clock.monotonic();
    let described = broker.platform.loggers.list().into_iter().map(|logger| DescribeConfigsResourceResult {
        documentation: note(&logger, now).map(Text::from),
        name: logger.name.into(),
        value: Some(Text::from_static(logger.level.name)),
        config_source: ConfigSource::BrokerLogger.into(),
        ..DescribeConfigsResourceResult::default()
    });
    Ok(described.collect())
}

/// Says where the level comes from, unless it is inherited.
fn note(logger: &Logger, now: MonotonicTime) -> Option<String> {
    if let Some(own_name) = &logger.alias_of {
        return Some(format!("Another name for {own_name}."));
    }
    match logger.source {
        LevelSource::Inherited => None,
        LevelSource::Configured => Some("Set by the configuration.".to_owned()),
        LevelSource::Override => Some("Set at run time, until the broker restarts.".to_owned()),
        LevelSource::OverrideUntil(end) => {
            let seconds = end.millis_since(now).unsigned_abs().div_ceil(1000);
            Some(format!("Set at run time, for another {seconds} s."))
        }
    }
}

/// Changes the levels of this broker. Returns the result of each resource.
pub(super) fn alter(
    broker: &Broker,
    principal: &Principal,
    resources: &[AlterConfigsResource],
    validate_only: bool,
) -> Vec<AlterConfigsResourceResponse> {
    // At most one resource gets as far as an error with the list of loggers, so that the response stays small.
    let own_id = broker.id.to_string();
    let is_repeated = resources.iter().filter(|resource| *resource.resource_name == *own_id).count() > 1;
    let apply = |resource: &AlterConfigsResource| -> Result<(), ApiError> {
        check_id(broker, &resource.resource_name)?;
        if is_repeated {
            return Err(invalid("each resource must appear at most once"));
        }
        let changes = validate(broker, &resource.configs)?;
        if validate_only { Ok(()) } else { broker.platform.loggers.change(&changes, principal).map_err(invalid) }
    };
    let respond = |resource: &AlterConfigsResource| match apply(resource) {
        Ok(()) => accepted(resource.resource_type, &resource.resource_name),
        Err(error) => refused(resource.resource_type, &resource.resource_name, error),
    };
    resources.iter().map(respond).collect()
}

fn check_id(broker: &Broker, id: &str) -> Result<(), ApiError> {
    let own_id = broker.id.to_string();
    if id == own_id {
        return Ok(());
    }
    Err(invalid(format!("unexpected broker id, expected {own_id}, got {:?}", truncated(id))))
}

/// Stops at the first unknown or repeated logger, so the work depends on the number of loggers and not on the request.
fn validate<'a>(broker: &Broker, configs: &'a [AlterableConfig]) -> Result<Vec<(&'a str, LevelChange)>, ApiError> {
    let known: Vec<String> = broker.platform.loggers.list().into_iter().map(|logger| logger.name).collect();
    let now = broker.platform.clock.monotonic();
    let mut changes: Vec<(&str, LevelChange)> = Vec::new();
    for config in configs {
        let (logger, change) = (&*config.name, parse_change(config, now)?);
        if !known.iter().any(|name| name == logger) {
            let known = known.join(", ").chars().take(MAX_LIST_CHARACTERS).collect::<String>();
            let message = format!("logger {:?} does not exist; the loggers are: {known}", truncated(logger));
            return Err((ErrorCode::InvalidConfig, message));
        }
        if changes.iter().any(|(earlier, _)| *earlier == logger) {
            return Err(invalid(format!("logger {logger} must appear at most once")));
        }
        changes.push((logger, change));
    }
    Ok(changes)
}

fn parse_change(config: &AlterableConfig, now: MonotonicTime) -> Result<LevelChange, ApiError> {
    let logger = truncated(&config.name);
    match (AlterConfigOp::try_from(config.config_operation), config.value.as_deref()) {
        (Ok(AlterConfigOp::Set), Some(value)) => parse_value(value, now).ok_or_else(|| {
            let (value, levels) = (truncated(value), Level::ALL.map(|level| level.name).join(", "));
            let message = format!(
                "invalid level {value:?} for logger {logger:?}; expected one of {levels}, a level with a duration \
                 such as \"DEBUG for 10m\", or {DEFAULT_LEVEL}"
            );
            (ErrorCode::InvalidConfig, message)
        }),
        (Ok(AlterConfigOp::Set), None) => Err(invalid(format!("logger {logger:?} needs a level"))),
        (Ok(AlterConfigOp::Delete), _) if logger == ROOT_LOGGER => {
            Err(invalid(format!("the level of the root logger cannot be removed; set it to {DEFAULT_LEVEL} instead")))
        }
        (Ok(AlterConfigOp::Delete), _) => Ok(LevelChange::Reset),
        _ => Err(invalid(format!("the level of logger {logger:?} can only be set or deleted"))),
    }
}

fn parse_value(value: &str, now: MonotonicTime) -> Option<LevelChange> {
    let level = |name: &str| Level::ALL.into_iter().find(|level| level.name == name);
    match value.split_once(" for ") {
        Some((name, duration)) => {
            let end = MonotonicTime(now.0.checked_add(parse_duration_ms(duration)?)?);
            Some(LevelChange::SetUntil(level(name)?, end))
        }
        None if value == DEFAULT_LEVEL => Some(LevelChange::Reset),
        None => level(value).map(LevelChange::Set),
    }
}

/// A positive number with a unit.
fn parse_duration_ms(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit())?);
    let unit_ms = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(unit_ms).filter(|duration_ms| *duration_ms > 0)
}
