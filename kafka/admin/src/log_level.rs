// SPDX-License-Identifier: Apache-2.0
//! The log levels of running brokers (KIP-412).

use odradek_client::Client;
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::Error;

/// The logger from which all others inherit their level.
pub const ROOT_LOGGER: &str = "root";
/// The value with which Odradek's brokers restore the configured level. Kafka rejects it.
const DEFAULT_LEVEL: &str = "DEFAULT";

/// A logger of one broker.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct BrokerLogger {
    /// The id of the broker.
    pub broker: i32,
    /// The name of the logger.
    pub name: String,
    /// The level that applies, such as INFO.
    pub level: String,
    /// Where the level comes from and when it ends. Null if the level is inherited, or if the broker does not say.
    pub note: Option<String>,
}

/// A change of log levels.
#[derive(Clone, Debug)]
pub enum LogLevelChange {
    /// Sets the level of a logger. After the duration, the broker itself restores the previous level; Kafka cannot do that.
    Set { logger: String, level: String, duration_ms: Option<i64> },
    /// Removes the level that was set at run time from one logger, or from all.
    Reset { logger: Option<String> },
}

/// The loggers of a running broker: the root logger first, then by name. Needs DescribeConfigs on the cluster.
///
/// # Errors
/// Fails if the broker is not running or cannot be reached, or if the account may not read its settings.
pub async fn broker_loggers(client: &mut Client, broker: i32) -> Result<Vec<BrokerLogger>, Error> {
    let described = client.broker_loggers(broker).await?;
    let loggers = described.into_iter().map(|logger| BrokerLogger {
        broker,
        name: logger.name.into(),
        level: logger.value.map_or_default(String::from),
        note: logger.documentation.map(String::from).filter(|note| !note.is_empty()),
    });
    let mut loggers: Vec<_> = loggers.collect();
    loggers.sort_by_cached_key(|logger| (logger.name != ROOT_LOGGER, logger.name.clone()));
    Ok(loggers)
}

/// Changes log levels on these brokers, after all of them have validated the change. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if a broker is not running, cannot be reached or rejects the change. If a broker fails after the validation, the
/// brokers before it have the new levels; the call can be repeated.
pub async fn change_log_levels(client: &mut Client, brokers: &[i32], change: &LogLevelChange) -> Result<(), Error> {
    let mut validated = Vec::new();
    for &broker in brokers {
        let values = match change {
            LogLevelChange::Set { logger, level, duration_ms } => {
                let duration = duration_ms.map_or_default(|duration_ms| format!(" for {duration_ms}ms"));
                vec![(logger.clone(), Some(level.to_uppercase() + &duration))]
            }
            LogLevelChange::Reset { logger: Some(logger) } => vec![reset(logger.clone())],
            LogLevelChange::Reset { logger: None } => {
                broker_loggers(client, broker).await?.into_iter().map(|logger| reset(logger.name)).collect()
            }
        };
        client.change_log_levels(broker, &values, true).await?;
        validated.push((broker, values));
    }
    for (broker, values) in validated {
        client.change_log_levels(broker, &values, false).await?;
    }
    Ok(())
}

/// The protocol does not allow deleting the level of the root logger.
fn reset(logger: String) -> (String, Option<String>) {
    let value = (logger == ROOT_LOGGER).then(|| DEFAULT_LEVEL.to_owned());
    (logger, value)
}
