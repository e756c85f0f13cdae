// SPDX-License-Identifier: Apache-2.0
//! Compatibility levels, other settings, and modes. Each can apply to a subject, a context, or the whole registry.

use serde_json::Value;

use crate::attributes::{METADATA, RULE_SET, Shape};
use crate::error::{Error, ErrorCode};
use crate::formats::Direction;
use crate::json::{self, Object};
use crate::rules;
use crate::subject::Subject;

/// The settings beside the level.
const SETTINGS: [(&str, Shape); 11] = [
    ("alias", Shape::Text),
    ("normalize", Shape::Flag),
    ("validateFields", Shape::Flag),
    ("validateNewSchemas", Shape::Flag),
    ("validateRules", Shape::Flag),
    ("compatibilityPolicy", Shape::Text),
    ("compatibilityGroup", Shape::Text),
    ("defaultMetadata", METADATA),
    ("overrideMetadata", METADATA),
    ("defaultRuleSet", RULE_SET),
    ("overrideRuleSet", RULE_SET),
];

/// What a new version must be compatible with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Level {
    /// Nothing.
    None,
    /// It reads the data of the latest version.
    #[default]
    Backward,
    /// It reads the data of all versions.
    BackwardTransitive,
    /// The latest version reads its data.
    Forward,
    /// All versions read its data.
    ForwardTransitive,
    /// Both directions, with the latest version.
    Full,
    /// Both directions, with all versions.
    FullTransitive,
}

impl Level {
    const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Reads a name in any case.
    fn parse(name: &str) -> Result<Self, Error> {
        Self::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Error::new(ErrorCode::InvalidLevel, format!("Invalid compatibility level. Valid values are {names}"))
        })
    }

    /// The name in the API and in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    pub(crate) fn directions(self) -> &'static [Direction] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Forward, Direction::Backward],
        }
    }

    pub(crate) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The body of `/config`. Each setting is optional.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Config {
    level: Option<Level>,
    settings: Object,
}

/// The body of a `PUT` to `/config`. A setting that is `null` is removed, and one that is absent is kept.
#[derive(Clone, Debug)]
pub struct ConfigUpdate {
    changed: Config,
    removed: Vec<&'static str>,
    removes_level: bool,
}

impl ConfigUpdate {
    /// Reads a body. Fields that Confluent's API does not define are ignored.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object, or if a setting is invalid or not supported.
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        let object = json::parse_request(body)?;
        for (name, shape) in SETTINGS {
            shape.check_field(&object, name)?;
        }
        json::text(&object, "alias")?.map(Subject::parse).transpose()?;
        let changed = Config::from_json(&object)?;
        check_supported(&object, &changed)?;
        ["defaultRuleSet", "overrideRuleSet"]
            .into_iter()
            .filter_map(|name| changed.setting(name))
            .try_for_each(rules::check)?;
        let is_null = |name: &str| object.get(name) == Some(&Value::Null);
        let removed = SETTINGS.iter().map(|(name, _)| *name).filter(|name| is_null(name)).collect();
        Ok(Self { changed, removed, removes_level: is_null("compatibility") })
    }

    /// The target of the new alias, if the update sets one.
    pub fn alias(&self) -> Option<&str> {
        self.changed.text("alias")
    }

    /// The compatibility level that the update sets, if any.
    pub fn level(&self) -> Option<Level> {
        self.changed.level
    }

    /// An estimate of its memory.
    pub fn memory_bytes(&self) -> usize {
        self.changed.memory_bytes()
    }

    pub(crate) fn apply_to(&self, mut config: Config) -> Config {
        config.level = config.level.filter(|_| !self.removes_level);
        for name in &self.removed {
            config.settings.remove(*name);
        }
        config.overridden_by(&self.changed)
    }
}

/// Rejects the values that would have no effect. The log of another registry may still contain them.
fn check_supported(body: &Object, changed: &Config) -> Result<(), Error> {
    let message = if json::text(body, "aliasForDeks")?.is_some_and(|alias| !alias.is_empty()) {
        "aliasForDeks is not supported, because this registry stores no encryption keys"
    } else if changed.flag("validateRules") == Some(true) {
        "validateRules is not supported: this registry checks the structure of rules, but not their expressions"
    } else if changed.text("compatibilityPolicy").is_some_and(|policy| !policy.eq_ignore_ascii_case("STRICT")) {
        "The only supported compatibilityPolicy is STRICT"
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::Unsupported, message))
}

impl Config {
    pub(crate) fn from_json(object: &Object) -> Result<Self, Error> {
        let level = json::text(object, "compatibility")?.or(json::text(object, "compatibilityLevel")?);
        let settings =
            SETTINGS.iter().filter_map(|(name, shape)| Some(((*name).to_owned(), shape.read_stored(object, name)?)));
        Ok(Self { level: level.map(Level::parse).transpose()?, settings: settings.collect() })
    }

    pub(crate) fn of_level(level: Level) -> Self {
        Self { level: Some(level), settings: Object::new() }
    }

    /// The response to a `GET` or a `DELETE`.
    pub fn to_json(&self) -> Value {
        Value::Object(self.to_object("compatibilityLevel"))
    }

    /// The response to a `PUT`.
    pub fn to_request_json(&self) -> Value {
        Value::Object(self.to_object("compatibility"))
    }

    pub(crate) fn to_object(&self, level_field: &str) -> Object {
        let mut object = self.settings.clone();
        object.extend(self.level.map(|level| (level_field.to_owned(), level.name().into())));
        object
    }

    /// The compatibility level. The configurations that the store returns always have one.
    pub fn level(&self) -> Level {
        self.level.unwrap_or_default()
    }

    pub(crate) fn setting(&self, name: &str) -> Option<&Value> {
        self.settings.get(name)
    }

    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        self.setting(name)?.as_bool()
    }

    /// An empty text switches the setting off.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.setting(name)?.as_str().filter(|text| !text.is_empty())
    }

    /// Whether new versions get metadata or rules from this configuration.
    pub(crate) fn has_attributes(&self) -> bool {
        self.settings.values().any(Value::is_object)
    }

    pub(crate) fn overridden_by(mut self, other: &Self) -> Self {
        self.level = other.level.or(self.level);
        self.settings.extend(other.settings.clone());
        self
    }

    /// An estimate of the memory of the settings.
    pub fn memory_bytes(&self) -> usize {
        self.settings.values().map(json::memory_bytes).sum()
    }
}

/// Which changes are accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// The registry chooses the ids.
    #[default]
    ReadWrite,
    /// Only the mode can change.
    ReadOnly,
    /// Read-only, whatever modes the subjects have.
    ReadOnlyOverride,
    /// Requests have ids, and compatibility is not checked.
    Import,
    /// Only for the context `.__GLOBAL`. Another registry chooses the ids, so this accepts the same writes as an import.
    Forward,
}

impl Mode {
    const ALL: [Self; 5] = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import, Self::Forward];

    /// Reads the body of a `PUT`. Returns `None` for `{"mode": null}`, which removes the mode.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object that names a known mode.
    pub fn parse(body: &[u8]) -> Result<Option<Self>, Error> {
        let object = json::parse_request(body)?;
        (object.get("mode") != Some(&Value::Null)).then(|| Self::from_json(&object)).transpose()
    }

    /// Whether registrations bring their own ids.
    pub fn is_import(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }

    pub(crate) fn from_json(object: &Object) -> Result<Self, Error> {
        let name = json::text(object, "mode")?.unwrap_or_default();
        Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Error::new(ErrorCode::InvalidMode, format!("Invalid mode. Valid values are {names}"))
        })
    }

    /// The name in the API and in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
            Self::Forward => "FORWARD",
        }
    }
}
