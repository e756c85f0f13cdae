// SPDX-License-Identifier: Apache-2.0
//! Matches the regular expressions of ECMA-262 within a budget.
//!
//! Back-references are not supported. A pattern is compiled only when a text must be matched against it, so a schema
//! that uses them can still be registered, and only that match fails.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{Config, NFA, WhichCaptures};

use super::look_around::{self, LookAround};
use crate::budget::Budget;
use crate::error::Error;

/// Enough for `.{0,4000}`, and built in some 20 ms.
const MAX_AUTOMATON_BYTES: usize = 4 << 20;
/// The syntax trees take up to 400 bytes for a byte of a pattern.
const STEPS_PER_BYTE: usize = 25;
/// The tables of the compiler, or those of a class such as `\p{L}`.
const STEPS_PER_TABLE: usize = 1000;
/// With the flag `i`, a class may need a lookup for each of a million characters.
const STEPS_PER_FOLDED_CLASS: usize = 50_000;

/// The characters with which the library's flags can begin, as in `(?i)`.
const FLAGS: [char; 8] = ['i', 'm', 's', 'u', 'x', 'R', 'U', '-'];
/// A hyphen next to one of these escapes forms no range.
const CLASS_ESCAPES: [&str; 6] = ["\\d", "\\D", "\\s", "\\S", "\\w", "\\W"];

/// The patterns that one call has compiled.
#[derive(Default)]
pub(super) struct Patterns<'a>(HashMap<&'a str, Matcher>);

enum Matcher {
    Plain(PikeVM, Box<Cache>),
    LookAround(LookAround),
}

impl<'a> Patterns<'a> {
    pub(super) fn is_match(&mut self, pattern: &'a str, text: &str, budget: &mut Budget) -> Result<bool, Error> {
        budget.spend_bytes(pattern.len())?;
        let matcher = match self.0.entry(pattern) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(compile(pattern, budget)?),
        };
        match matcher {
            Matcher::Plain(plain, cache) => {
                budget.spend_bytes(plain.get_nfa().states().len().saturating_mul(text.len() + 1))?;
                Ok(plain.is_match(cache, text))
            }
            Matcher::LookAround(automata) => automata.is_match(text, budget),
        }
    }
}

fn compile(pattern: &str, budget: &mut Budget) -> Result<Matcher, Error> {
    let source = translate(pattern)?;
    if look_around::is_needed(&source) {
        let build = |part: &str, budget: &mut Budget| build_automaton(pattern, part, WhichCaptures::All, budget);
        return LookAround::new(&source, build, budget).map(Matcher::LookAround);
    }
    let nfa = build_automaton(pattern, &source, WhichCaptures::Implicit, budget)?;
    let plain = PikeVM::new_from_nfa(nfa).map_err(|_| unsupported(pattern))?;
    let cache = plain.create_cache();
    budget.spend_bytes(cache.memory_usage())?;
    Ok(Matcher::Plain(plain, Box::new(cache)))
}

/// Compiles `source`, which is the translation of `pattern` or of a part of it.
fn build_automaton(pattern: &str, source: &str, captures: WhichCaptures, budget: &mut Budget) -> Result<NFA, Error> {
    let tables = source.matches("\\p").count() + source.matches("\\P").count();
    let has_flags = source.split("(?").skip(1).any(|rest| rest.starts_with(FLAGS) && !rest.starts_with("-u:"));
    let folded = if has_flags { tables + source.matches('[').count() } else { 0 };
    budget.spend(source.len() * STEPS_PER_BYTE + (1 + tables) * STEPS_PER_TABLE + folded * STEPS_PER_FOLDED_CLASS)?;
    let limits = Config::new().nfa_size_limit(Some(MAX_AUTOMATON_BYTES)).which_captures(captures);
    // The compiler is recursive, and may be called at the deepest level of a validation.
    let syntax = regex_automata::util::syntax::Config::new().nest_limit(40);
    let nfa = NFA::compiler().syntax(syntax).configure(limits).build(source).map_err(|_| unsupported(pattern))?;
    budget.spend_bytes(nfa.memory_usage())?;
    Ok(nfa)
}

fn unsupported(pattern: &str) -> Error {
    Error::invalid(format!("cannot match the pattern {pattern}: it is invalid or too large, or uses back-references"))
}

/// The pattern in the syntax of the library. Fails if its brackets are not balanced.
pub(super) fn translate(pattern: &str) -> Result<String, Error> {
    let invalid = || Error::invalid(format!("the pattern {pattern} is not a regular expression"));
    let (mut out, mut rest) = (String::new(), pattern.chars());
    let (mut groups, mut is_in_class, mut class_start) = (0_usize, false, 0_usize);
    while let Some(next) = rest.next() {
        if !is_in_class {
            class_start = out.len();
        }
        let is_first_in_class = matches!(&out[class_start..], "[" | "[^");
        let is_literal = match next {
            '\\' => {
                match rest.next().ok_or_else(invalid)? {
                    'd' => out.push_str("[0-9]"),
                    'D' => out.push_str("[^0-9]"),
                    'w' => out.push_str("[0-9A-Za-z_]"),
                    'W' => out.push_str("[^0-9A-Za-z_]"),
                    'b' if is_in_class => out.push('\x08'),
                    'b' => out.push_str("(?-u:\\b)"),
                    'B' if !is_in_class => out.push_str("(?-u:\\B)"),
                    'c' if rest.as_str().starts_with(|c: char| c.is_ascii_alphabetic()) => {
                        out.extend(rest.next().and_then(|letter| char::from_u32(u32::from(letter) % 32)));
                    }
                    '0' => out.push('\0'),
                    literal @ ('<' | '>' | '\u{80}'..) => out.push(literal),
                    other => out.extend(['\\', other]),
                }
                continue;
            }
            ']' => {
                // `[]` matches no character and `[^]` matches any, but the library has no empty classes.
                if is_first_in_class {
                    out.push_str("[^\\s\\S]");
                }
                !std::mem::take(&mut is_in_class)
            }
            '[' => std::mem::replace(&mut is_in_class, true),
            '-' => is_in_class && (is_first_in_class || is_literal_hyphen(&out, rest.as_str())),
            '&' | '~' => true,
            _ if is_in_class => false,
            '{' => {
                !rest.as_str().starts_with(|c: char| c.is_ascii_digit())
                    && !["\\p", "\\P", "\\u"].iter().any(|end| out.ends_with(end))
            }
            '(' | ')' => {
                groups = groups.checked_add_signed(if next == '(' { 1 } else { -1 }).ok_or_else(invalid)?;
                false
            }
            _ => false,
        };
        out.extend(is_literal.then_some('\\').into_iter().chain([next]));
    }
    if groups > 0 || is_in_class { Err(invalid()) } else { Ok(out) }
}

/// Whether a hyphen within a class stands for itself: it ends a range, or is next to an escape such as `\w`.
fn is_literal_hyphen(before: &str, after: &str) -> bool {
    (before.ends_with('-') && !before.ends_with("\\-"))
        || CLASS_ESCAPES.into_iter().any(|escape| ends_with_escape(before, escape) || after.starts_with(escape))
}

/// The class `[\\d-f]` contains a backslash and a range, but not the escape `\d`.
fn ends_with_escape(text: &str, escape: &str) -> bool {
    let backslashes = |rest: &str| rest.len() - rest.trim_end_matches('\\').len();
    text.strip_suffix(escape).is_some_and(|rest| backslashes(rest).is_multiple_of(2))
}
