// SPDX-License-Identifier: Apache-2.0
//! Parses a command-line argument of the form `TOPIC:PARTITION`.
use odradek_model::{TopicName, TopicPartition};

/// Parses `TOPIC:PARTITION`.
pub(crate) fn parse(text: &str) -> Result<TopicPartition, String> {
    let expected = || "expected TOPIC:PARTITION, for example orders:3".to_owned();
    let (topic, partition) = text.split_once(':').ok_or_else(expected)?;
    let topic = TopicName::new(topic).map_err(|error| error.to_string())?;
    let partition = partition.parse().ok().filter(|index| *index >= 0).ok_or_else(expected)?;
    Ok(TopicPartition { topic, partition })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_a_topic_and_an_index() {
        let parse = |text| parse(text).map(|found| (found.topic.to_string(), found.partition));
        assert_eq!(parse("orders:3"), Ok(("orders".to_owned(), 3)));
        for wrong in ["orders", "orders:", ":1", "orders:-1", "orders:1,2", "a b:0"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
