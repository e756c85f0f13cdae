// SPDX-License-Identifier: Apache-2.0
//! ListTransactions and DescribeTransactions (`listTransactionStates` and `handleDescribeTransactions` in Kafka).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::JournalValue;
use odradek_model::{Account, MonotonicTime, ProducerId, ProducerIdAndEpoch, Timestamp};
use odradek_pattern::{Alphabet, translate_re2};
use regex::{Regex, RegexBuilder};
use thiserror::Error;

use super::TransactionCoordinator;
use crate::TransactionError;
use crate::metadata::{TopicPartitions, TransactionState};

/// Maximum length of a pattern. The parser has no limit of its own: `\pL` takes kilobytes, and `(?i)[\s\S]` milliseconds.
const MAX_PATTERN_TEXT_BYTES: usize = 1024;
/// Maximum size of a compiled pattern. The memory of a search is proportional to it.
const MAX_PATTERN_BYTES: usize = 1 << 20;
/// Time to match a pattern against all ids. A usual pattern needs a tenth of it for a million ids.
const MATCH_TIMEOUT_MS: i64 = 2_000;

/// Which transactional ids are listed: those that match all conditions.
#[derive(Clone, Default, Debug)]
pub struct TransactionFilter {
    /// Ids with one of these producer ids; empty for all.
    pub producer_ids: BTreeSet<ProducerId>,
    /// Ids in one of these states; `None` for all.
    pub states: Option<BTreeSet<TransactionState>>,
    /// Ids whose last transaction began more than this number of milliseconds ago. As in Kafka, ids that have not had a
    /// transaction match, too.
    pub min_duration_ms: Option<i64>,
}

/// A regular expression with the syntax of RE2 for a whole transactional id.
#[derive(Clone, Debug)]
pub struct IdPattern(Regex);

/// The pattern is invalid, too large or too slow (`INVALID_REGULAR_EXPRESSION`).
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("invalid pattern of transactional ids: {0}")]
pub struct InvalidIdPattern(String);

impl IdPattern {
    /// Compiles the pattern.
    ///
    /// # Errors
    /// Fails if the pattern is not a valid regex, or if its text or its compiled form is too large.
    pub fn new(pattern: &str) -> Result<Self, InvalidIdPattern> {
        if pattern.len() > MAX_PATTERN_TEXT_BYTES {
            return Err(InvalidIdPattern(format!("longer than {MAX_PATTERN_TEXT_BYTES} bytes")));
        }
        let pattern = translate_re2(pattern, Alphabet::Unicode).map_err(|error| InvalidIdPattern(error.to_string()))?;
        let whole_id = format!(r"\A(?:{pattern})\z");
        let regex = RegexBuilder::new(&whole_id).size_limit(MAX_PATTERN_BYTES).build();
        regex.map(Self).map_err(|error| InvalidIdPattern(error.to_string()))
    }

    /// Keeps the ids of a listing that match. That can take seconds, so no coordinator may be locked meanwhile.
    ///
    /// # Errors
    /// [`InvalidIdPattern`] if it takes too long, as measured with `now`.
    pub fn select(
        &self,
        listed: Vec<TransactionSummary>,
        mut now: impl FnMut() -> MonotonicTime,
    ) -> Result<Vec<TransactionSummary>, InvalidIdPattern> {
        let begun = now();
        let mut selected = Vec::new();
        for transaction in listed {
            if now().millis_since(begun) > MATCH_TIMEOUT_MS {
                return Err(InvalidIdPattern(format!("matching takes more than {MATCH_TIMEOUT_MS} ms")));
            }
            if self.0.is_match(&transaction.transactional_id) {
                selected.push(transaction);
            }
        }
        Ok(selected)
    }
}

/// A transactional id in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionSummary {
    pub transactional_id: Arc<str>,
    /// The account that the id is charged to.
    pub account: Account,
    pub producer_id: ProducerId,
    pub state: TransactionState,
}

/// A transactional id with its transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionDescription {
    pub producer: ProducerIdAndEpoch,
    pub state: TransactionState,
    /// Time after which the coordinator aborts an open transaction.
    pub timeout_ms: i32,
    /// When the last transaction began; -1 if there was none.
    pub started_ms: Timestamp,
    /// The partitions of an open transaction, or of an ended one without all its markers.
    pub partitions: TopicPartitions,
}

impl TransactionCoordinator {
    /// The transactional ids that match the filter, in their order.
    pub fn list<'a>(
        &'a self,
        filter: &'a TransactionFilter,
        wall_ms: Timestamp,
    ) -> impl Iterator<Item = TransactionSummary> + 'a {
        self.transactions.iter().filter_map(move |(id, value)| {
            let metadata = value.committed()?;
            let duration_ms = wall_ms.saturating_sub(metadata.started_ms);
            let matches = (filter.producer_ids.is_empty() || filter.producer_ids.contains(&metadata.producer.id))
                && filter.states.as_ref().is_none_or(|states| states.contains(&metadata.state))
                && filter.min_duration_ms.is_none_or(|min| duration_ms > min);
            matches.then(|| TransactionSummary {
                transactional_id: Arc::clone(id),
                account: metadata.account.clone(),
                producer_id: metadata.producer.id,
                state: metadata.state,
            })
        })
    }

    /// The producers whose transaction includes the partition: it is open, or the partition needs its marker.
    pub fn producers_in<'a>(&'a self, topic: &'a str, partition: i32) -> impl Iterator<Item = ProducerId> + 'a {
        let committed = self.transactions.values().filter_map(JournalValue::committed);
        let included =
            committed.filter(move |metadata| metadata.partitions.get(topic).is_some_and(|is| is.contains(&partition)));
        included.map(|metadata| metadata.producer.id)
    }

    /// Describes one transactional id.
    ///
    /// # Errors
    /// Returns [`TransactionError::TransactionalIdNotFound`] if the id has no committed state. Also fails if the
    /// coordinator is loading or unloaded.
    pub fn describe(&self, transactional_id: &str) -> Result<TransactionDescription, TransactionError> {
        self.check_serving()?;
        let metadata = self.committed(transactional_id).ok_or(TransactionError::TransactionalIdNotFound)?;
        Ok(TransactionDescription {
            producer: metadata.producer,
            state: metadata.state,
            timeout_ms: metadata.timeout_ms,
            started_ms: metadata.started_ms,
            partitions: metadata.partitions.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pattern_is_not_parsed() {
        assert!(IdPattern::new(&"a".repeat(1024)).is_ok());
        assert!(IdPattern::new(&"a".repeat(1025)).is_err());
    }

    #[test]
    fn a_pattern_has_the_syntax_of_re2() {
        assert!(IdPattern::new(r"\Qa.\E[\w-_]+{é}\B").expect("a pattern").0.is_match("a.b-1{é}"));
        assert!(IdPattern::new("a)|(b").is_err());
    }

    #[test]
    fn a_slow_pattern_is_given_up() {
        let summary = TransactionSummary {
            transactional_id: Arc::from("a"),
            account: Account::COMMON,
            producer_id: 1,
            state: TransactionState::Empty,
        };
        let pattern = IdPattern::new("a").expect("a pattern");
        let select = |ids: usize| {
            let mut times = (0..).step_by(100).map(MonotonicTime);
            pattern.select(vec![summary.clone(); ids], || times.next().expect("a time")).map(|selected| selected.len())
        };
        assert_eq!(select(20), Ok(20));
        assert!(select(21).is_err());
    }
}
