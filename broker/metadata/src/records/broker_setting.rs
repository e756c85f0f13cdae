// SPDX-License-Identifier: Apache-2.0
//! One dynamic broker setting.

/// Kind 12.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BrokerSettingRecord {
    /// The broker; -1 for the default of all brokers.
    #[prost(int32, tag = "1")]
    pub broker_id: i32,
    /// The name, as in Kafka. With the broker -1 and the prefix `operator/`, it is one of the operator's settings.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The value; `None` deletes the setting.
    #[prost(string, optional, tag = "3")]
    pub value: Option<String>,
}
