// SPDX-License-Identifier: Apache-2.0
//! The name of a partition as Kafka writes it: `orders-2` is partition 2 of the topic `orders`.
//!
//! The name of a topic may also end in `-2`. So no argument or field accepts both a topic and a partition, and only the
//! last hyphen of a partition's name separates the index.

use odradek_model::{TopicName, TopicPartition};

/// Parses the name of a partition.
///
/// # Errors
/// Returns a message with the expected form if the index is missing, or if the topic's name is invalid.
pub fn parse_partition(text: &str) -> Result<TopicPartition, String> {
    let split = |separator: char| {
        let (topic, index) = text.rsplit_once(separator)?;
        let partition: i32 = index.parse().ok().filter(|_| index.bytes().all(|byte| byte.is_ascii_digit()))?;
        Some((topic, partition))
    };
    match (split('-'), split(':')) {
        (Some((topic, partition)), _) => {
            Ok(TopicPartition { topic: TopicName::new(topic).map_err(|error| error.to_string())?, partition })
        }
        (None, Some((topic, partition))) => Err(format!("write the partition with a hyphen: {topic}-{partition}")),
        (None, None) => Err("expected a partition such as orders-3".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_hyphen_separates_the_index() {
        let parse = |text| parse_partition(text).map(|found| (found.topic.to_string(), found.partition));
        assert_eq!(parse("orders-3"), Ok(("orders".to_owned(), 3)));
        assert_eq!(parse("orders-2-0"), Ok(("orders-2".to_owned(), 0)));
        assert_eq!(parse("orders-2:0"), Err("write the partition with a hyphen: orders-2-0".to_owned()));
        for wrong in ["orders", "orders-", "-1", "orders-+1", "orders-1,2", "a b-0", "orders-2147483648"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
