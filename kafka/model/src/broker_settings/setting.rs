// SPDX-License-Identifier: Apache-2.0
//! A row of the table of broker settings.

use crate::{SettingKind, SettingSupport};

/// A setting of brokers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerSetting {
    /// Kafka's name.
    pub name: &'static str,
    /// Type and valid values.
    pub kind: SettingKind,
    pub default: &'static str,
    /// Where the setting can be changed without a restart; `None` if it cannot.
    pub dynamic: Option<DynamicScope>,
    /// Whether it is obeyed.
    pub support: SettingSupport,
    /// Documentation.
    pub meaning: &'static str,
}

/// Where a setting can be changed without a restart (`DynamicBrokerConfig` in Kafka).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DynamicScope {
    /// For single brokers and for all of them.
    EachBroker,
    /// Only for all brokers, since the controller applies it too.
    AllBrokers,
    /// Only for single brokers.
    SingleBroker,
}

pub(super) const fn obeyed(
    name: &'static str,
    kind: SettingKind,
    default: &'static str,
    meaning: &'static str,
) -> BrokerSetting {
    BrokerSetting { name, kind, default, dynamic: None, support: SettingSupport::Obeyed, meaning }
}

pub(super) const fn no_effect(
    name: &'static str,
    kind: SettingKind,
    default: &'static str,
    meaning: &'static str,
    reason: &'static str,
) -> BrokerSetting {
    BrokerSetting { support: SettingSupport::NoEffect(reason), ..obeyed(name, kind, default, meaning) }
}

pub(super) const fn default_only(
    name: &'static str,
    default: &'static str,
    meaning: &'static str,
    reason: &'static str,
) -> BrokerSetting {
    BrokerSetting {
        support: SettingSupport::DefaultOnly(reason),
        ..obeyed(name, SettingKind::Boolean, default, meaning)
    }
}

impl BrokerSetting {
    /// The same setting, but it can be changed without a restart.
    pub(super) const fn dynamic(self) -> Self {
        Self { dynamic: Some(DynamicScope::EachBroker), ..self }
    }

    /// The same setting, but it can only be changed without a restart, and only for single brokers.
    pub(super) const fn dynamic_only(self) -> Self {
        Self { dynamic: Some(DynamicScope::SingleBroker), support: SettingSupport::DynamicOnly, ..self }
    }

    /// The value in a broker's configuration, as Kafka writes it.
    ///
    /// # Errors
    /// What is valid, or why the value is not supported.
    pub fn normalize(&self, value: &str) -> Result<String, String> {
        let value = self.kind.normalize(value)?;
        match self.support {
            SettingSupport::DefaultOnly(reason) if value != self.default => {
                Err(format!("must be {}: {reason}", self.default))
            }
            SettingSupport::DynamicOnly if value != self.default => {
                Err("must be set with kafka-configs, as a dynamic setting".to_owned())
            }
            _ => Ok(value),
        }
    }
}
