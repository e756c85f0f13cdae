// SPDX-License-Identifier: Apache-2.0
//! One setting of a group.

/// Kind 23.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupSettingRecord {
    /// The group need not exist.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The name, as in Kafka.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The value; `None` deletes the setting.
    #[prost(string, optional, tag = "3")]
    pub value: Option<String>,
    /// The user whose allowance of the metadata the group uses. `None` for the common account.
    #[prost(string, optional, tag = "4")]
    pub account: Option<String>,
}
