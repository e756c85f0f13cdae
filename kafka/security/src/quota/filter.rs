// SPDX-License-Identifier: Apache-2.0
//! Selects the entities whose quotas a client asks to describe.

use thiserror::Error;

use super::{EntityName, EntityType, QuotaEntity};

/// Selects entities by one of their parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EntityFilter {
    /// Entities with this name, or the default.
    Exact(EntityName),
    /// Entities with any name, the default included.
    Any,
}

/// Selects entities that have all these parts (`ClientQuotaFilter`).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaFilter {
    components: Vec<(EntityType, EntityFilter)>,
    /// Whether the entities must have no other parts.
    strict: bool,
}

impl QuotaFilter {
    /// A filter with these types of entities (`ClientQuotasImage.describe`).
    ///
    /// # Errors
    /// Fails if a type is empty, unknown or repeated, or if an IP address is combined with another type.
    pub fn new<'a>(
        components: impl IntoIterator<Item = (&'a str, EntityFilter)>,
        strict: bool,
    ) -> Result<Self, InvalidQuotaFilter> {
        let mut known: Vec<(EntityType, EntityFilter)> = Vec::new();
        for (name, filter) in components {
            if name.is_empty() {
                return Err(InvalidQuotaFilter::EmptyType);
            }
            let kind = EntityType::from_name(name)
                .ok_or_else(|| InvalidQuotaFilter::UnknownType(name.chars().take(100).collect()))?;
            if known.iter().any(|(other, _)| *other == kind) {
                return Err(InvalidQuotaFilter::Duplicate(kind.name()));
            }
            let filter = match filter {
                // Entities have the usual notation of an address.
                EntityFilter::Exact(EntityName::Name(name)) if kind == EntityType::Ip => {
                    EntityFilter::Exact(name.parse().map_or(EntityName::Name(name), EntityName::of_address))
                }
                other => other,
            };
            known.push((kind, filter));
        }
        if known.len() > 1 && known.iter().any(|(kind, _)| *kind == EntityType::Ip) {
            return Err(InvalidQuotaFilter::Combination);
        }
        Ok(Self { components: known, strict })
    }

    /// Whether the filter selects the entity.
    pub fn selects(&self, entity: &QuotaEntity) -> bool {
        let matches = |(kind, filter): &(EntityType, EntityFilter)| {
            entity.parts().any(|(part, name)| {
                part == *kind && (*filter == EntityFilter::Any || *filter == EntityFilter::Exact(name.clone()))
            })
        };
        self.components.iter().all(matches) && (!self.strict || entity.parts().count() == self.components.len())
    }
}

/// Why a filter is refused. The texts are Kafka's.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidQuotaFilter {
    /// `INVALID_REQUEST`, 42.
    #[error("Invalid empty entity type.")]
    EmptyType,
    /// `UNSUPPORTED_VERSION`, 35.
    #[error("Unsupported entity type {0}")]
    UnknownType(String),
    /// `INVALID_REQUEST`, 42.
    #[error("Entity type {0} cannot appear more than once in the filter.")]
    Duplicate(&'static str),
    /// `INVALID_REQUEST`, 42.
    #[error(
        "Invalid entity filter component combination. IP filter component should not be used with user or clientId \
         filter component."
    )]
    Combination,
}
