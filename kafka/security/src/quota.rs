// SPDX-License-Identifier: Apache-2.0
//! Client quotas: which quota applies to a client, and how long a client that exceeds it is throttled (KIP-13, KIP-546,
//! KIP-599, KIP-612). The caller passes in the time.

mod filter;
mod index;
mod manager;
mod rate;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub use filter::{EntityFilter, InvalidQuotaFilter, QuotaFilter};
pub use index::{QuotaIndex, QuotaSubject};
pub use manager::{Admission, ClientQuotaManager};
pub use rate::{QuotaWindow, SampledRate, TokenBucket};
use thiserror::Error;

/// Maximum length of the name of a user or client id with quotas. The names in certificates have a few hundred bytes.
pub const MAX_ENTITY_NAME_BYTES: usize = 1024;

/// What a quota limits, per second.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum QuotaKey {
    /// Bytes of Produce requests.
    ProducerByteRate,
    /// Bytes of records in Fetch responses.
    ConsumerByteRate,
    /// Time spent on handling requests, in percent of one thread.
    RequestPercentage,
    /// Created and deleted partitions.
    ControllerMutationRate,
    /// New connections from an address.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// The key with Kafka's name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|key| key.name() == name)
    }

    /// Whether the entity can have this quota (`ClientQuotaControlManager.configKeysForEntityType`).
    fn applies_to(self, entity: &QuotaEntity) -> bool {
        matches!(entity, QuotaEntity::Ip(_)) == (self == Self::ConnectionCreationRate)
    }

    /// Checks a value (`ClientQuotaControlManager.validateQuotaKeyValue`).
    fn check(self, value: f64) -> Result<QuotaValue, InvalidQuota> {
        let name = self.name();
        if value.is_nan() || value <= 0.0 {
            return Err(InvalidQuota::NotPositive(name));
        }
        let (kind, max) = match self {
            Self::ProducerByteRate | Self::ConsumerByteRate => ("a LONG", i64::MAX as f64),
            Self::ConnectionCreationRate => ("an INT", f64::from(i32::MAX)),
            Self::RequestPercentage | Self::ControllerMutationRate => ("a DOUBLE", f64::MAX),
        };
        if value > max {
            return Err(InvalidQuota::TooLarge { name, kind });
        }
        if kind != "a DOUBLE" && value.fract() > 1e-6 {
            return Err(InvalidQuota::Fraction(name));
        }
        Ok(QuotaValue(value))
    }
}

/// The value of a quota: positive and finite.
#[derive(Clone, Copy, PartialEq, PartialOrd, Debug)]
pub struct QuotaValue(f64);

/// Never NaN.
impl Eq for QuotaValue {}

impl QuotaValue {
    /// `None` if the value is not positive and finite.
    pub fn new(value: f64) -> Option<Self> {
        (value > 0.0 && value.is_finite()).then_some(Self(value))
    }

    /// The value.
    pub fn get(self) -> f64 {
        self.0
    }
}

/// A part of an entity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum EntityType {
    /// The name of the client's principal.
    User,
    /// The client id in the client's requests.
    ClientId,
    /// The client's address.
    Ip,
}

impl EntityType {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    /// The type with Kafka's name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::User, Self::ClientId, Self::Ip].into_iter().find(|kind| kind.name() == name)
    }
}

/// A name, or the default for all names without quotas of their own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum EntityName {
    /// All names.
    Default,
    /// One name.
    Name(Arc<str>),
}

impl EntityName {
    /// `None` is the default, as in Kafka's requests.
    pub fn new(name: Option<&str>) -> Self {
        name.map_or(Self::Default, |name| Self::Name(name.into()))
    }

    /// The name of an address. Each address has one, whatever its notation in a request.
    fn of_address(address: IpAddr) -> Self {
        // A listener for IPv6 may see IPv4 clients as ::ffff:a.b.c.d.
        Self::Name(address.to_canonical().to_string().into())
    }

    /// `None` for the default.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Name(name) => Some(name),
        }
    }
}

/// The clients that a quota is for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum QuotaEntity {
    /// All clients of a user together.
    User(EntityName),
    /// All clients with a client id together.
    ClientId(EntityName),
    /// The clients of a user with a client id.
    UserAndClientId(EntityName, EntityName),
    /// An address.
    Ip(EntityName),
}

impl QuotaEntity {
    /// The entity with these types and names.
    ///
    /// # Errors
    /// Fails if there are no parts, a type is unknown, a name is empty, too long or not a valid address, or an IP
    /// address is combined with another type.
    pub fn parse<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, InvalidQuota> {
        let (mut user, mut client_id, mut ip) = (None, None, None);
        for (kind, name) in parts {
            let part = match EntityType::from_name(kind) {
                Some(EntityType::User) => &mut user,
                Some(EntityType::ClientId) => &mut client_id,
                Some(EntityType::Ip) => &mut ip,
                None => return Err(InvalidQuota::UnknownEntityType(kind.chars().take(100).collect())),
            };
            match name {
                Some("") => return Err(InvalidQuota::EmptyName(kind.to_owned())),
                Some(long) if long.len() > MAX_ENTITY_NAME_BYTES => return Err(InvalidQuota::LongName),
                _ => *part = Some(EntityName::new(name)),
            }
        }
        match (user, client_id, ip) {
            (None, None, None) => Err(InvalidQuota::EmptyEntity),
            (Some(user), None, None) => Ok(Self::User(user)),
            (None, Some(client_id), None) => Ok(Self::ClientId(client_id)),
            (Some(user), Some(client_id), None) => Ok(Self::UserAndClientId(user, client_id)),
            (None, None, Some(EntityName::Default)) => Ok(Self::Ip(EntityName::Default)),
            (None, None, Some(EntityName::Name(name))) => match name.parse() {
                Ok(address) => Ok(Self::Ip(EntityName::of_address(address))),
                Err(_) => Err(InvalidQuota::NoAddress(name.to_string())),
            },
            (_, _, Some(_)) => Err(InvalidQuota::Combination),
        }
    }

    /// The types and names of the entity.
    pub fn parts(&self) -> impl Iterator<Item = (EntityType, &EntityName)> {
        let (first, second) = match self {
            Self::User(user) => ((EntityType::User, user), None),
            Self::ClientId(client_id) => ((EntityType::ClientId, client_id), None),
            Self::UserAndClientId(user, client_id) => {
                ((EntityType::User, user), Some((EntityType::ClientId, client_id)))
            }
            Self::Ip(ip) => ((EntityType::Ip, ip), None),
        };
        std::iter::once(first).chain(second)
    }
}

/// Valid changes of an entity's quotas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaChange {
    pub entity: QuotaEntity,
    /// The new values; `None` removes a quota.
    pub values: BTreeMap<QuotaKey, Option<QuotaValue>>,
}

impl QuotaChange {
    /// Checks the changes that a client requests (`ClientQuotaControlManager.alterClientQuotaEntity`).
    ///
    /// # Errors
    /// Fails if the entity is invalid, a key is repeated, a value is invalid, or a value is set for a key that does not
    /// apply to the entity.
    pub fn parse<'a>(
        entity: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
        changes: impl IntoIterator<Item = (&'a str, Option<f64>)>,
    ) -> Result<Self, InvalidQuota> {
        let entity = QuotaEntity::parse(entity)?;
        let mut values = BTreeMap::new();
        for (name, value) in changes {
            let key = QuotaKey::from_name(name).filter(|key| key.applies_to(&entity));
            let Some(key) = key else {
                // As in Kafka, a quota that cannot exist can be removed.
                if value.is_none() {
                    continue;
                }
                return Err(InvalidQuota::UnknownKey(name.chars().take(100).collect()));
            };
            let value = value.map(|value| key.check(value)).transpose()?;
            if values.insert(key, value).is_some() {
                return Err(InvalidQuota::DuplicateKey(key.name()));
            }
        }
        Ok(Self { entity, values })
    }
}

/// Why a quota is refused (`INVALID_REQUEST`, 42). The texts are Kafka's where it has the same error.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidQuota {
    #[error("Invalid empty client quota entity")]
    EmptyEntity,
    #[error("Unhandled client quota entity type: {0}")]
    UnknownEntityType(String),
    #[error("Empty {0} not supported")]
    EmptyName(String),
    #[error("a name is longer than {MAX_ENTITY_NAME_BYTES} bytes")]
    LongName,
    #[error("Invalid quota entity combination, IP entity should not be combined with User or ClientId")]
    Combination,
    /// Kafka also accepts the name of a host, and looks up its address.
    #[error("{0} is not a valid IP")]
    NoAddress(String),
    #[error("Invalid configuration key {0}")]
    UnknownKey(String),
    #[error("Duplicate quota key {0}")]
    DuplicateKey(&'static str),
    #[error("Quota {0} must be greater than 0")]
    NotPositive(&'static str),
    #[error("Proposed value for {name} is too large for {kind}.")]
    TooLarge {
        /// The key.
        name: &'static str,
        /// Kafka's type of the value.
        kind: &'static str,
    },
    #[error("{0} cannot be a fractional value.")]
    Fraction(&'static str),
}

#[cfg(test)]
mod tests;
