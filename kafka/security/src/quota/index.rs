// SPDX-License-Identifier: Apache-2.0
//! All quotas of a cluster, and which of them applies to a client.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::{EntityName, MAX_ENTITY_NAME_BYTES, QuotaEntity, QuotaFilter, QuotaKey, QuotaValue};

/// The quotas of a cluster. A clone is cheap and shares its contents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaIndex {
    /// Without empty maps.
    entities: RedBlackTreeMapSync<QuotaEntity, Arc<BTreeMap<QuotaKey, QuotaValue>>>,
    /// Number of entities with each quota, in the order of [`QuotaKey::ALL`].
    counts: [usize; QuotaKey::ALL.len()],
}

/// A client, as quotas distinguish them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuotaSubject<'a> {
    /// The sender of a request.
    Client {
        /// The name of its principal.
        user: &'a str,
        /// The client id of the request; may be empty.
        client_id: &'a str,
    },
    /// The origin of a connection.
    Address(IpAddr),
}

impl QuotaIndex {
    /// Whether any entity has this quota.
    pub fn has(&self, key: QuotaKey) -> bool {
        self.counts[key as usize] > 0
    }

    /// The quotas of an entity itself.
    pub fn get(&self, entity: &QuotaEntity) -> Option<&BTreeMap<QuotaKey, QuotaValue>> {
        self.entities.get(entity).map(Arc::as_ref)
    }

    /// All entities with their quotas, in their order.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &BTreeMap<QuotaKey, QuotaValue>)> {
        self.entities.iter().map(|(entity, values)| (entity, values.as_ref()))
    }

    /// The entities that the filter selects, in their order.
    pub fn select<'a>(
        &'a self,
        filter: &'a QuotaFilter,
    ) -> impl Iterator<Item = (&'a QuotaEntity, &'a BTreeMap<QuotaKey, QuotaValue>)> {
        self.iter().filter(|(entity, _)| filter.selects(entity))
    }

    /// Sets a quota, or removes it. Returns whether it existed.
    pub fn set(&mut self, entity: QuotaEntity, key: QuotaKey, value: Option<QuotaValue>) -> bool {
        let mut values = self.entities.get(&entity).cloned().unwrap_or_default();
        let changed = Arc::make_mut(&mut values);
        let existed = match value {
            Some(value) => changed.insert(key, value),
            None => changed.remove(&key),
        }
        .is_some();
        let count = &mut self.counts[key as usize];
        *count = *count + usize::from(value.is_some()) - usize::from(existed);
        if values.is_empty() {
            self.entities.remove_mut(&entity);
        } else {
            self.entities.insert_mut(entity, values);
        }
        existed
    }

    /// The quota that applies to a client, and the entity whose clients share it: the most specific one, where a user
    /// precedes a client id (`ClientQuotaManager`). Unlike in Kafka, the default for client ids applies to clients
    /// without a client id too.
    pub fn applicable(&self, key: QuotaKey, subject: QuotaSubject<'_>) -> Option<(QuotaEntity, QuotaValue)> {
        use QuotaEntity::{ClientId, Ip, User, UserAndClientId};
        let value = |entity: &QuotaEntity| self.entities.get(entity)?.get(&key).copied();
        let any = EntityName::Default;
        let (user, client_id) = match subject {
            QuotaSubject::Address(address) => {
                let own = Ip(EntityName::of_address(address));
                let value = value(&own).or_else(|| value(&Ip(any)))?;
                return Some((own, value));
            }
            QuotaSubject::Client { user, client_id } => (bounded(user), bounded(client_id)),
        };
        let entities = [
            UserAndClientId(user.clone(), client_id.clone()),
            UserAndClientId(user.clone(), any.clone()),
            User(user.clone()),
            UserAndClientId(any.clone(), client_id.clone()),
            UserAndClientId(any.clone(), any.clone()),
            User(any.clone()),
            ClientId(client_id.clone()),
            ClientId(any),
        ];
        let (entity, value) = entities.iter().find_map(|entity| Some((entity, value(entity)?)))?;
        let shared = match entity {
            User(_) => User(user),
            ClientId(_) | Ip(_) => ClientId(client_id),
            UserAndClientId(..) => UserAndClientId(user, client_id),
        };
        Some((shared, value))
    }
}

/// A name from a request. No quota has a longer name, so a default applies. Clients whose names have the same first
/// bytes then share it.
fn bounded(name: &str) -> EntityName {
    EntityName::Name(name[..name.floor_char_boundary(MAX_ENTITY_NAME_BYTES + 1)].into())
}
