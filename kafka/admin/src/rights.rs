// SPDX-License-Identifier: Apache-2.0
//! Asks the brokers which operations the client's own account is authorised to perform (KIP-430).

use odradek_client::Client;
use odradek_model::TopicName;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::acl::Operation;
use crate::error::Error;

/// The operations that the account may do with one resource; null if the broker did not report them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Rights(
    #[serde(serialize_with = "serialize_names")]
    #[schemars(with = "Option<Vec<Operation>>")]
    Option<i32>,
);

#[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference to the field")]
fn serialize_names<S: Serializer>(bits: &Option<i32>, serializer: S) -> Result<S::Ok, S::Error> {
    let allowed = || Operation::ALL.iter().filter(|operation| Rights(*bits).allows(**operation)).collect::<Vec<_>>();
    bits.is_some().then(allowed).serialize(serializer)
}

impl Rights {
    /// From the authorized operations in a response: one bit for each operation, or `i32::MIN` if not reported.
    pub fn from_bits(bits: i32) -> Self {
        Self((bits != i32::MIN).then_some(bits))
    }

    /// Whether the operation is worth offering: true unless the broker reported that it refuses it.
    pub fn allows(self, operation: Operation) -> bool {
        self.0.is_none_or(|bits| bits & (1 << operation.rule().id()) != 0)
    }

    fn from_response(bits: Result<i32, odradek_client::Error>) -> Result<Self, Error> {
        match bits.map_err(Error::from) {
            Ok(bits) => Ok(Self::from_bits(bits)),
            Err(error) if error.is_denied() => Ok(Self(Some(0))),
            Err(error) if error.is_unsupported() => Ok(Self(None)),
            Err(error) => Err(error),
        }
    }
}

/// The permissions on the cluster; none without Describe on it. An ACL for a topic's name can allow creating it nevertheless.
///
/// # Errors
/// Fails if no broker can be reached, or if the broker returns an error other than a missing permission or an
/// unsupported request.
pub async fn of_cluster(client: &mut Client) -> Result<Rights, Error> {
    Rights::from_response(client.cluster_operations().await)
}

/// The permissions on an existing topic; none without Describe on it.
///
/// # Errors
/// Fails if no broker can be reached, or if the topic does not exist. A missing permission is not an error.
pub async fn of_topic(client: &mut Client, topic: &TopicName) -> Result<Rights, Error> {
    Rights::from_response(client.topic_operations(topic).await)
}

/// The permissions on a group; none without Describe on it. Not reported for a group that does not exist, or whose
/// members are unknown.
///
/// # Errors
/// Fails if the group's coordinator is unavailable. A missing permission is not an error.
pub async fn of_group(client: &mut Client, group: &str) -> Result<Rights, Error> {
    let described = client.describe_group(group).await;
    Rights::from_response(described.map(|found| found.map_or(i32::MIN, |found| found.authorized_operations())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_has_the_bit_of_its_id() {
        let rights = Rights::from_bits(0b1_0000_1000);
        assert_eq!(serde_json::to_string(&[rights, Rights::default()]).unwrap(), r#"[["Read","Describe"],null]"#);
        assert!(rights.allows(Operation::Read) && !rights.allows(Operation::Write));
        assert!(!Rights::from_bits(0).allows(Operation::Read));
        assert!(Rights::from_bits(i32::MIN).allows(Operation::Delete));
    }
}
