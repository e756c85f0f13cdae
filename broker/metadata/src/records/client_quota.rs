// SPDX-License-Identifier: Apache-2.0
//! One quota of an entity.

/// Kind 22. Sets or removes a quota.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClientQuotaRecord {
    /// The parts of the entity.
    #[prost(message, repeated, tag = "1")]
    pub entity: Vec<QuotaEntityRecord>,
    /// Kafka's name of the quota.
    #[prost(string, tag = "2")]
    pub key: String,
    /// The value; `None` removes the quota.
    #[prost(double, optional, tag = "3")]
    pub value: Option<f64>,
}

/// A part of an entity.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QuotaEntityRecord {
    /// `user`, `client-id` or `ip`.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The name; `None` is the default.
    #[prost(string, optional, tag = "2")]
    pub name: Option<String>,
}
