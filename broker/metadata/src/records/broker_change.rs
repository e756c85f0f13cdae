// SPDX-License-Identifier: Apache-2.0
//! A change of a registered broker's state.

/// Kind 11. Absent fields are unchanged.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BrokerChangeRecord {
    /// The broker.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The epoch of its registration, which must be the current one.
    #[prost(int64, tag = "2")]
    pub broker_epoch: i64,
    /// Whether the broker is fenced.
    #[prost(bool, optional, tag = "3")]
    pub fenced: Option<bool>,
    /// The controlled shutdown has begun. Only the next registration ends this state.
    #[prost(bool, tag = "4")]
    pub shutting_down: bool,
    /// Whether no new replicas are placed on the broker.
    #[prost(bool, optional, tag = "5")]
    pub cordoned: Option<bool>,
}
