// SPDX-License-Identifier: Apache-2.0
//! Tests the partition counts of internal topics, and the handling of invalid topologies.

use odradek_model::TopicId;

use super::*;

/// The name of each topic is its number of partitions, after an optional `_`.
#[derive(Debug)]
struct Numbers;

impl ClusterMetadata for Numbers {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        Some((TopicId::ZERO, name.trim_start_matches('_').parse().ok()?))
    }

    fn topic_name(&self, _: TopicId) -> Option<&str> {
        None
    }

    fn topic_names<'a>(&'a self, _: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(std::iter::empty())
    }

    fn group_config(&self, _: &str, _: &str) -> Option<&str> {
        None
    }
}

/// A number is a source topic, `r` or `r:SIZE` a repartition topic, `>r` a sink and `+c` a changelog. `=` copartitions the
/// inputs before it.
fn subtopology((index, text): (usize, &str)) -> Subtopology {
    let mut one = Subtopology { id: index.to_string().into(), ..Subtopology::default() };
    let topic = |word: &str| {
        let (name, size) = word.split_once(':').unwrap_or((word, "0"));
        InternalTopic { name: name.into(), partitions: size.parse().unwrap(), ..InternalTopic::default() }
    };
    for word in text.split_whitespace() {
        match word.as_bytes()[0] {
            b'0'..=b'9' => one.source_topics.push(word.into()),
            b'>' => one.repartition_sink_topics.push(word[1..].into()),
            b'+' => one.changelog_topics.push(topic(&word[1..])),
            b'=' => one.copartition_groups.push(CopartitionGroup {
                source_topics: (0..).take(one.source_topics.len()).collect(),
                repartition_source_topics: (0..).take(one.repartition_source_topics.len()).collect(),
            }),
            _ => one.repartition_source_topics.push(topic(word)),
        }
    }
    one
}

#[test]
fn internal_topics_get_their_sizes_from_the_inputs() {
    let cases = [
        ("s +c, r >s, 2 3 >r", "c:3 r:3 s:3"),
        ("2 >r, 5 >r, r >s, s", "r:5 s:5"),
        ("2 >r, r:7 >s, s", "r:7 s:7"),
        ("5 >r, 2 r = +c >s, s", "c:2 r:2 s:5"),
        ("5 >r, 2 >s, r s =", "r:5 s:5"),
        ("5 >r >s, r s:3 =", "r:3 s:3"),
        ("2 s >r, r >s", "r:2 s:2"),
        ("6 r = >s, 2 s = >r >t, t +c", "c:6 r:6 s:2 t:6"),
        ("6 r = >s, 2 s = >r >_2, _2 +c", "c:2 r:6 s:2"),
        ("6 >_2, _2", "Internal topic _2 has 2 partitions, but needs 6. Reset the application."),
        (&format!("2{}", " =".repeat(4_001)), "A topology can have at most 4000 topics and 2097152 bytes."),
        ("2 3 +2 +c", "c:3"),
        (
            "2 >r, 3 r:4 =",
            "Number of partitions [4] of repartition topic [r] doesn't match number of partitions [3] of the source \
             topic. That source topic is 3.",
        ),
        ("2 +3", "Internal topic 3 has 3 partitions, but needs 2. Reset the application."),
        ("1a 1b 1c 1d 1e", "Source topics 1a, 1b, 1c and 2 more are missing."),
        ("s >r, r >s", "Subtopology 0 reads only from a cycle of repartition topics."),
        ("2 r", "No subtopology writes to repartition topic r."),
        ("2, 2", "The topology reads topic 2 twice."),
        ("+c", "Subtopology 0 reads no topic."),
        ("2 +c:2", "Changelog topic c must not have a number of partitions."),
        ("r:-1", "Repartition topic r must have between 0 and 20000 partitions."),
        (&"r ".repeat(4_001), "A topology can have at most 4000 topics and 2097152 bytes."),
    ];
    for (text, expected) in cases {
        let parts: Vec<_> = text.split(',').collect();
        assert_eq!([configure(parts.iter().copied()), configure(parts.iter().rev().copied())], [expected; 2], "{text}");
    }
}

/// The missing topics with their sizes, or the problem.
fn configure<'a>(subtopologies: impl Iterator<Item = &'a str>) -> String {
    let topology = Topology::new(0, subtopologies.enumerate().map(subtopology).collect());
    match topology.map(|topology| ConfiguredTopology::new(&topology.into(), &Numbers, Planted::default())) {
        Err(refusal) => refusal.message.unwrap(),
        Ok(configured) if configured.missing_topics.is_empty() => configured.problem.unwrap().detail.to_string(),
        Ok(configured) => configured
            .missing_topics
            .iter()
            .map(|one| format!("{}:{}", one.name, one.partitions))
            .collect::<Vec<_>>()
            .join(" "),
    }
}
