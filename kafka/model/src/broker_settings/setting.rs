// SPDX-License-Identifier: Apache-2.0
//! The types that describe one row in the tables of broker and group settings.

use std::collections::BTreeMap;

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

/// A value that can be set for one group, and the broker settings with its default and its bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSetting {
    /// Kafka's name.
    pub name: &'static str,
    /// Also has the type and the documentation. It has the group setting's name if brokers have no such setting.
    pub default: BrokerSetting,
    pub min: Option<BrokerSetting>,
    pub max: Option<BrokerSetting>,
}

impl GroupSetting {
    /// The broker setting with the default for all groups, if there is one.
    pub fn broker_default(&self) -> Option<BrokerSetting> {
        (self.default.name != self.name).then_some(self.default)
    }

    /// The valid values of a group. Its maximum is a broker setting, which can be above the highest default.
    pub fn kind(&self) -> SettingKind {
        match self.default.kind {
            SettingKind::Int { min, .. } if self.max.is_some() => SettingKind::int_from(min),
            kind => kind,
        }
    }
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

/// The same setting, but it can be changed without a restart, and only for all brokers together.
pub(super) const fn for_all_brokers(setting: BrokerSetting) -> BrokerSetting {
    BrokerSetting { dynamic: Some(DynamicScope::AllBrokers), ..setting }
}

impl BrokerSetting {
    /// The value in a broker's configuration, or the default.
    pub fn value_in<'a>(&self, broker: &'a BTreeMap<String, String>) -> &'a str {
        broker.get(self.name).map_or(self.default, String::as_str)
    }

    /// The same setting, but it can be changed without a restart.
    pub(super) const fn dynamic(self) -> Self {
        Self { dynamic: Some(DynamicScope::EachBroker), ..self }
    }

    /// The same setting, but it can only be changed without a restart, and only for single brokers.
    pub(super) const fn dynamic_only(self) -> Self {
        Self { dynamic: Some(DynamicScope::SingleBroker), support: SettingSupport::DynamicOnly, ..self }
    }

    /// The same setting, but a lower number counts as `min`.
    pub(super) const fn at_least(self, min: i64) -> Self {
        Self { support: SettingSupport::Clamped { min, max: i64::MAX }, ..self }
    }

    /// The same setting, but a higher number counts as `max`.
    pub(super) const fn at_most(self, max: i64) -> Self {
        Self { support: SettingSupport::Clamped { min: i64::MIN, max }, ..self }
    }

    /// The number that brokers use for a value, which is 1 for `true`; `None` unless it is a valid integer or boolean.
    pub fn number(&self, value: &str) -> Option<i64> {
        let number: i64 = match self.kind.normalize(value).ok()?.as_str() {
            "true" => 1,
            "false" => 0,
            text => text.parse().ok()?,
        };
        let means_none = number < 0 && matches!(self.kind, SettingKind::OrNegative(_));
        Some(match self.support {
            SettingSupport::Clamped { min, max } if !means_none => number.clamp(min, max),
            _ => number,
        })
    }

    /// The value in a broker's configuration, as Kafka writes it.
    ///
    /// # Errors
    /// Returns a message that says what is allowed if the value is invalid, or if the configuration may only contain
    /// the setting's default.
    pub fn normalize(&self, value: &str) -> Result<String, String> {
        let value = self.kind.normalize(value)?;
        match self.support {
            SettingSupport::DefaultOnly(reason) if value != self.default => {
                Err(format!("must be {}: {reason}", self.default))
            }
            SettingSupport::DynamicOnly if value != self.default => {
                Err("must be set as a dynamic setting, with `odradek broker alter`".to_owned())
            }
            _ => Ok(value),
        }
    }
}
