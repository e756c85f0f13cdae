// SPDX-License-Identifier: Apache-2.0
//! DescribeClientQuotas (key 48): lists quotas of users, client ids and addresses (KIP-546).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// A filter for quotas.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct DescribeClientQuotasRequest {
    /// Conditions that all have to be fulfilled.
    pub components: Vec<ComponentData>,
    /// Whether quotas for further kinds of entities are excluded.
    pub strict: bool,
}

/// A condition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ComponentData {
    /// Kind of the entity: `user`, `client-id` or `ip`.
    pub entity_type: Text,
    /// [`QuotaMatchType`]
    pub match_type: i8,
    /// The name, or null.
    #[wire(nullable = "0+")]
    pub r#match: Option<Text>,
}

protocol_enum! {
    /// Which entities a condition selects (`DescribeClientQuotasRequest.MATCH_TYPE_*`).
    QuotaMatchType {
        /// The entity with this name.
        Exact = 0,
        /// The default entity, which has no name.
        Default = 1,
        /// All entities of this kind.
        Specified = 2,
    }
}

/// Quotas by entity.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct DescribeClientQuotasResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Quotas by entity.
    #[wire(nullable = "0+")]
    pub entries: Option<Vec<EntryData>>,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EntryData {
    /// The entity, e.g. a user together with a client id.
    pub entity: Vec<EntityData>,
    /// Its quotas.
    pub values: Vec<ValueData>,
}

/// A part of an entity.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EntityData {
    /// Kind of the entity.
    pub entity_type: Text,
    /// The name, or null for the default.
    #[wire(nullable = "0+")]
    pub entity_name: Option<Text>,
}

/// One quota.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ValueData {
    /// Name of the quota.
    pub key: Text,
    pub value: f64,
}
