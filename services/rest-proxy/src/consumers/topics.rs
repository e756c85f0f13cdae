// SPDX-License-Identifier: Apache-2.0
//! Resolves a subscription or an assignment to the topics that it currently covers.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use odradek_client::{Client, Error, Subject};
use odradek_model::{TopicId, TopicName, TopicPartition};
use odradek_pattern::{Alphabet, compile_java};
use odradek_wire::ErrorCode;
use regex::bytes::RegexBuilder;

use super::record::Source;
use crate::account::Account;
use crate::error::ApiError;
use crate::proxy::Proxy;

/// Length of a pattern: a hundred alternatives of usual names.
const MAX_PATTERN_BYTES: usize = 4 << 10;
/// Size of a compiled pattern, which bounds the time for one name to milliseconds.
const MAX_REGEX_BYTES: usize = 256 << 10;
/// Time to match all names. Usual patterns take a microsecond for each.
const MATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The id and the number of partitions of each topic. A named topic that does not exist has none.
#[derive(Debug, Default)]
pub(super) struct Topics(pub(super) BTreeMap<TopicName, (TopicId, usize)>);

impl Topics {
    /// A pattern matches the topics that the account may describe, except for internal ones.
    pub(super) async fn look_up(
        proxy: &Proxy,
        account: &Account,
        client: &mut Client,
        source: &Source,
    ) -> Result<Self, ApiError> {
        let named = (!matches!(source, Source::Pattern(_))).then(|| source.topics());
        let mut topics = Self::default();
        for found in client.metadata(named.as_deref()).await?.topics {
            let Some(name) = found.name.as_deref().and_then(|name| TopicName::new(name).ok()) else { continue };
            if found.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                return Err(Error::refused(Subject::Topic(name), ErrorCode::TopicAuthorizationFailed).into());
            }
            if named.is_some() || !(found.is_internal || proxy.options.instance_topic.as_ref() == Some(&name)) {
                topics.0.insert(name, (TopicId(found.topic_id), found.partitions.len()));
            }
        }
        let Source::Pattern(pattern) = source.clone() else { return Ok(topics) };
        account.compute(move || topics.matching(&pattern)).await?
    }

    /// The pattern must match the whole name, as in Java's consumer.
    fn matching(mut self, pattern: &str) -> Result<Self, ApiError> {
        let invalid = |reason: &str| ApiError::new(42204, format!("topic_pattern: {reason}"));
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(invalid(&format!("has more than {MAX_PATTERN_BYTES} bytes")));
        }
        let compile = |text: &str| RegexBuilder::new(text).unicode(false).size_limit(MAX_REGEX_BYTES).build();
        // The parentheses would make `a)(b` valid.
        let compile_whole = |text: &str| compile(text).and_then(|_| compile(&format!("^(?:{text})$")));
        let regex = compile_java(pattern, Alphabet::Ascii, compile_whole);
        let regex = regex.map_err(|error| invalid(error.to_string().lines().last().unwrap_or_default()))?;
        let begun = Instant::now();
        self.0.retain(|name, _| begun.elapsed() < MATCH_TIMEOUT && regex.is_match(name.as_str().as_bytes()));
        if begun.elapsed() < MATCH_TIMEOUT { Ok(self) } else { Err(invalid("takes too long; use a simpler one")) }
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for (topic, &(_, count)) in &self.0 {
            partitions.extend((0..count as i32).map(|partition| TopicPartition { topic: topic.clone(), partition }));
        }
        partitions
    }

    /// Another release may compute another hash, which costs a takeover one rebalance.
    pub(super) fn to_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.0.hash(&mut hasher);
        hasher.finish()
    }
}
