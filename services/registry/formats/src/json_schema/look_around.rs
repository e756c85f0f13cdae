// SPDX-License-Identifier: Apache-2.0
//! Matches patterns with look-ahead and look-behind, and charges each step to the budget.
//!
//! regex-automata knows no look-around, but it lets callers run its automata. The pattern `^(?!0+$)[0-9]+` is split
//! into the expressions `0+$` and `^(?<look.0>)[0-9]+`, which the library compiles. A search follows all paths through
//! an automaton at once, and passes the empty group `look.0` only at positions where the assertion holds.

use regex_automata::PatternID;
use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;

use crate::budget::Budget;
use crate::error::Error;

/// Begins the name of a group that stands for an assertion. ECMA-262 allows no dot in the name of a group.
const GROUP_PREFIX: &str = "look.";

/// A visit reads one state and pushes its successors, so this number of visits fits well into one step.
const VISITS_PER_STEP: usize = 4;

#[derive(Clone, Copy, Default)]
struct Assertion {
    is_behind: bool,
    is_negated: bool,
}

const OPENERS: [(&str, Assertion); 4] = [
    ("(?=", Assertion { is_behind: false, is_negated: false }),
    ("(?!", Assertion { is_behind: false, is_negated: true }),
    ("(?<=", Assertion { is_behind: true, is_negated: false }),
    ("(?<!", Assertion { is_behind: true, is_negated: true }),
];

/// Whether the pattern may contain look-around.
pub(super) fn is_needed(source: &str) -> bool {
    OPENERS.iter().any(|&(opener, _)| source.contains(opener))
}

/// The automata of a pattern. Each one refers only to earlier ones, and the last one matches the whole pattern.
pub(super) struct LookAround(Vec<Automaton>);

impl LookAround {
    /// `source` is a pattern in the library's syntax, apart from its look-around. `compile` must keep all groups.
    pub(super) fn new(
        source: &str,
        compile: impl Fn(&str, &mut Budget) -> Result<NFA, Error>,
        budget: &mut Budget,
    ) -> Result<Self, Error> {
        let mut automata: Vec<Automaton> = Vec::new();
        for (expression, assertion) in split(source, budget)? {
            let nfa = compile(&expression, budget)?;
            budget.spend(nfa.states().len())?;
            let names = nfa.group_info().pattern_names(PatternID::ZERO);
            let groups = names.map(|name| assertion_index(name?).filter(|index| *index < automata.len())).collect();
            let visited = vec![0; nfa.states().len()];
            automata.push(Automaton { nfa, assertion, groups, visited, round: 0, ends: None });
        }
        Ok(Self(automata))
    }

    pub(super) fn is_match(&mut self, text: &str, budget: &mut Budget) -> Result<bool, Error> {
        budget.spend(self.0.len())?;
        for automaton in &mut self.0 {
            automaton.ends = None;
        }
        let (whole, earlier) = self.0.split_last_mut().expect("the whole pattern has an automaton");
        Ok(!whole.search(earlier, text, None, budget)?.is_empty())
    }
}

fn assertion_index(group_name: &str) -> Option<usize> {
    group_name.strip_prefix(GROUP_PREFIX)?.parse().ok()
}

/// Returns the expression of each assertion, inner ones first, and then the remaining pattern.
fn split(source: &str, budget: &mut Budget) -> Result<Vec<(String, Assertion)>, Error> {
    budget.spend(4 * source.len())?;
    let mut expressions = Vec::new();
    // Java's flags, such as `(?i)`, also apply to the assertions that follow them.
    let (mut out, mut flags) = (String::new(), String::new());
    // For each open group, the lengths of `out` and `flags` before it.
    let mut groups: Vec<(usize, usize)> = Vec::new();
    let (mut characters, mut class_depth) = (source.chars(), 0_usize);
    while let Some(next) = characters.next() {
        out.push(next);
        match next {
            '\\' => out.extend(characters.next()),
            '[' => class_depth += 1,
            ']' => class_depth = class_depth.saturating_sub(1),
            '(' if class_depth == 0 => {
                let before = flags.len();
                let rest = characters.as_str().strip_prefix('?').unwrap_or_default();
                let (letters, after) = rest.split_at(rest.bytes().take_while(|byte| b"imsux-".contains(byte)).count());
                if !letters.is_empty() {
                    flags.extend(["(?", letters, ")"]);
                }
                groups.push((out.len() - 1, if after.starts_with(')') { flags.len() } else { before }));
            }
            ')' if class_depth == 0 => {
                let Some((start, flags_length)) = groups.pop() else { continue };
                flags.truncate(flags_length);
                let group = &out[start..out.len() - 1];
                if let Some((opener, assertion)) = OPENERS.into_iter().find(|&(opener, _)| group.starts_with(opener)) {
                    budget.spend_bytes(flags.len())?;
                    let index = expressions.len().to_string();
                    expressions.push((format!("{flags}{}", &group[opener.len()..]), assertion));
                    out.truncate(start);
                    out.extend(["(?<", GROUP_PREFIX, index.as_str(), ">)"]);
                }
            }
            _ => {}
        }
    }
    expressions.push((out, Assertion::default()));
    Ok(expressions)
}

struct Automaton {
    nfa: NFA,
    assertion: Assertion,
    /// For each group that stands for an assertion, the index of the assertion's automaton.
    groups: Vec<Option<usize>>,
    /// For each state, the last round that has visited it.
    visited: Vec<u64>,
    /// Counts the positions of all searches, so that `visited` never needs to be cleared.
    round: u64,
    /// For a look-behind, the positions in the current text at which a match ends.
    ends: Option<Vec<usize>>,
}

impl Automaton {
    /// Whether the assertion holds at a position.
    fn holds(&mut self, earlier: &mut [Self], text: &str, at: usize, budget: &mut Budget) -> Result<bool, Error> {
        if self.assertion.is_behind && self.ends.is_none() {
            self.ends = Some(self.search(earlier, text, None, budget)?);
        }
        let is_match = match &self.ends {
            Some(ends) => ends.binary_search(&at).is_ok(),
            None => !self.search(earlier, text, Some(at), budget)?.is_empty(),
        };
        Ok(is_match != self.assertion.is_negated)
    }

    /// Returns the positions at which matches end: all of them for a look-behind, and otherwise the first one. A match
    /// begins at `start`, or anywhere if that is `None`.
    fn search(
        &mut self,
        earlier: &mut [Self],
        text: &str,
        start: Option<usize>,
        budget: &mut Budget,
    ) -> Result<Vec<usize>, Error> {
        let is_anchored = start.is_some() || self.nfa.is_always_start_anchored();
        let (mut current, mut following, mut ends) = (vec![self.nfa.start_anchored()], Vec::new(), Vec::new());
        for at in start.unwrap_or(0)..=text.len() {
            if !is_anchored && text.is_char_boundary(at) {
                current.push(self.nfa.start_anchored());
            }
            if self.advance(earlier, text, at, &mut current, &mut following, budget)? {
                ends.push(at);
                if !self.assertion.is_behind {
                    break;
                }
            }
            if is_anchored && following.is_empty() {
                break;
            }
            std::mem::swap(&mut current, &mut following);
        }
        Ok(ends)
    }

    /// Empties `current`, the states at one position, and adds the states at the next position to `following`. Returns
    /// whether a match ends at this position.
    fn advance(
        &mut self,
        earlier: &mut [Self],
        text: &str,
        at: usize,
        current: &mut Vec<StateID>,
        following: &mut Vec<StateID>,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        self.round += 1;
        let (bytes, mut visits, mut is_match) = (text.as_bytes(), 0_usize, false);
        while let Some(id) = current.pop() {
            visits += 1;
            if std::mem::replace(&mut self.visited[id.as_usize()], self.round) == self.round {
                continue;
            }
            match self.nfa.state(id) {
                State::ByteRange { trans } => following.extend(trans.matches(bytes, at).then_some(trans.next)),
                State::Sparse(sparse) => following.extend(sparse.matches(bytes, at)),
                State::Dense(dense) => following.extend(dense.matches(bytes, at)),
                State::Look { look, next } => {
                    current.extend(self.nfa.look_matcher().matches(*look, bytes, at).then_some(*next));
                }
                State::Union { alternates } => current.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => current.extend([*alt1, *alt2]),
                State::Capture { next, group_index, slot, .. } => {
                    // A group begins with an even slot, and ends with an odd one.
                    if slot.as_usize().is_multiple_of(2)
                        && let Some(index) = self.groups[group_index.as_usize()]
                    {
                        let (inner, rest) = earlier.split_at_mut(index);
                        if !budget.nested(|budget| rest[0].holds(inner, text, at, budget))? {
                            continue;
                        }
                    }
                    current.push(*next);
                }
                State::Match { .. } => is_match = true,
                State::Fail => {}
            }
        }
        budget.spend(1 + visits / VISITS_PER_STEP)?;
        Ok(is_match)
    }
}
