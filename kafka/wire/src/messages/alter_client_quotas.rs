// SPDX-License-Identifier: Apache-2.0
//! AlterClientQuotas (key 49): sets and removes quotas of users, client ids and addresses (KIP-546).

use odradek_wire_derive::Wire;

use super::describe_client_quotas::EntityData;
use crate::text::Text;

/// Changes of quotas.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct AlterClientQuotasRequest {
    /// Changes by entity.
    pub entries: Vec<AlteredEntity>,
    /// Whether the request is only checked.
    pub validate_only: bool,
}

/// The changes of one entity.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "EntryData")]
pub struct AlteredEntity {
    /// The entity, e.g. a user together with a client id.
    pub entity: Vec<EntityData>,
    /// The changes.
    pub ops: Vec<OpData>,
}

/// The change of one quota.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct OpData {
    /// Name of the quota.
    pub key: Text,
    /// The new value; ignored for a removal.
    pub value: f64,
    /// Whether the quota is removed.
    pub remove: bool,
}

/// Outcomes by entity.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "1+")]
pub struct AlterClientQuotasResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Outcomes.
    pub entries: Vec<AlterationResult>,
}

/// The outcome for one entity.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "EntryData")]
pub struct AlterationResult {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    pub entity: Vec<EntityData>,
}
