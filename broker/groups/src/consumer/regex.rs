// SPDX-License-Identifier: Apache-2.0
//! Finds the topics that the regex of a subscription matches (`TopicRegexResolver`).
//!
//! The matcher simulates the NFA, so that its memory and its time are known before it runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_pattern::{Alphabet, translate_re2};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{NFA, WhichCaptures};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, Look};

use crate::messages::Requester;
use crate::subscription::Subscription;

/// librdkafka joins all patterns of a subscription into one: a hundred of 40 bytes.
pub(super) const MAX_REGEX_BYTES: usize = 4_096;
/// Parentheses, repetitions and alternatives each count as a level. The compiler is recursive.
const MAX_NESTING: u32 = 64;
/// The compiler needs 32 bytes for a state, so this is two states for each byte of the longest regex.
const MAX_NFA_BYTES: usize = 256 << 10;
/// States times bytes of names in one step: at most some 30 ms, and 5,000 names for a usual regex.
const WORK_PER_STEP: usize = 4_000_000;
/// The first step has priority, so it gets a millisecond. That completes most searches of changed topics.
const WORK_OF_FIRST_STEP: usize = WORK_PER_STEP / 32;

/// A regex that matches whole topic names.
#[derive(Clone, Debug)]
pub(super) struct Matcher(PikeVM);

impl Matcher {
    /// Takes RE2's syntax. The error is for the client.
    pub(super) fn new(regex: &str) -> Result<Self, String> {
        let regex = translate_re2(regex, Alphabet::Ascii).map_err(|error| error.to_string())?;
        let mut parser = ParserBuilder::new().nest_limit(MAX_NESTING).unicode(false).utf8(false).build();
        // A translation has no syntax errors.
        let parsed = parser.parse(&regex).map_err(|_| format!("more than {MAX_NESTING} levels of nesting"))?;
        let whole = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
        let config =
            NFA::config().utf8(false).which_captures(WhichCaptures::Implicit).nfa_size_limit(Some(MAX_NFA_BYTES));
        let nfa = NFA::compiler().configure(config).build_from_hir(&whole).map_err(|error| error.to_string())?;
        PikeVM::new_from_nfa(nfa).map(Self).map_err(|error| error.to_string())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.get_nfa().memory_usage()
    }
}

/// A search through topic names in bounded steps, so that other groups get their turn.
#[derive(Clone, Debug)]
pub(crate) struct Search {
    pub(super) regex: Arc<str>,
    /// Compiled by the first step of the first search.
    pub(super) matcher: Option<Matcher>,
    pub(super) requester: Requester,
    /// The result of the last search.
    pub(super) previous: Option<Arc<Subscription>>,
    /// The topics that have changed since `previous`; `None` to search all.
    pub(super) changed: Option<BTreeSet<Arc<str>>>,
    /// The last name that was tested, or an empty one. `None` before the first step.
    pub(crate) position: Option<String>,
    /// The matches of each step.
    pub(super) found: Vec<Subscription>,
}

impl Search {
    /// Returns the topics once the search is complete.
    pub(crate) fn step(&mut self, metadata: &dyn ClusterMetadata) -> Option<Arc<Subscription>> {
        self.matcher = self.matcher.take().or_else(|| Matcher::new(&self.regex).ok());
        // Only a program with other limits can have stored an invalid regex.
        let Some(Matcher(matcher)) = &self.matcher else { return Some(self.previous.clone().unwrap_or_default()) };
        let budget = if self.position.is_some() { WORK_PER_STEP } else { WORK_OF_FIRST_STEP };
        let after = self.position.take().unwrap_or_default();
        let names: Box<dyn Iterator<Item = &str>> = match &self.changed {
            Some(changed) => Box::new(changed.iter().map(Arc::as_ref).filter(|name| **name > *after)),
            None => metadata.topic_names(&after),
        };
        let (mut cache, mut found, mut work) = (matcher.create_cache(), BTreeSet::new(), 0);
        let mut last = after.as_str();
        for name in names {
            work += (matcher.get_nfa().states().len() * name.len()).min(WORK_PER_STEP);
            if work > budget {
                self.position = Some(last.to_owned());
                break;
            }
            if matcher.is_match(&mut cache, name)
                && metadata.topic(name).is_some()
                && self.requester.0.may_describe(name)
            {
                found.insert(name);
            }
            last = name;
        }
        if !found.is_empty() {
            self.found.push(Subscription::new(found));
        }
        self.position.is_none().then(|| self.result())
    }

    fn result(&self) -> Arc<Subscription> {
        let mut topics: BTreeSet<&str> = self.found.iter().flat_map(Subscription::iter).collect();
        if let (Some(previous), Some(changed)) = (&self.previous, &self.changed) {
            if changed.iter().all(|name| previous.contains(name) == topics.contains(&**name)) {
                return Arc::clone(previous);
            }
            topics.extend(previous.iter().filter(|name| !changed.contains(*name)));
        }
        Arc::new(Subscription::new(topics))
    }

    /// The memory of the matcher and the matches.
    pub(super) fn bytes(&self) -> usize {
        self.matcher.as_ref().map_or(0, Matcher::bytes) + self.found.iter().map(Subscription::bytes).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regex_matches_whole_names() {
        let names = ["a.b", "a-b", "a", "ab", "xa"];
        let cases: [(&str, &[&str]); 8] = [
            ("a|ab", &["a", "ab"]),
            ("(^a.b)|(^x.*)", &["a.b", "a-b", "xa"]),
            (r"\Qa.\Eb", &["a.b"]),
            (r"\\Q|\Qa-b", &["a-b"]),
            (r"(?i)A\w", &["ab"]),
            ("[^.]{3}", &["a-b"]),
            (r"a[\w-_]+|{env}", &["a-b", "ab"]),
            (r"\pL{2}|[äö]", &["ab", "xa"]),
        ];
        for (regex, expected) in cases {
            let Matcher(matcher) = Matcher::new(regex).unwrap();
            let found: Vec<_> =
                names.into_iter().filter(|name| matcher.is_match(&mut matcher.create_cache(), *name)).collect();
            assert_eq!(found, expected, "{regex}");
        }
    }

    #[test]
    fn invalid_and_large_regexes_are_refused() {
        let nested = format!("{}a{}", "(".repeat(100), ")".repeat(100));
        for regex in ["[", "a)(b", "a\\", "(?!a)b", "(?iu)a", "(?u:a)", "a**", "((a{999}){999}){999}", &nested] {
            assert!(Matcher::new(regex).is_err(), "{regex}");
        }
        assert!(Matcher::new(&"a".repeat(MAX_REGEX_BYTES)).is_ok());
    }
}
