// SPDX-License-Identifier: Apache-2.0
//! Recognises the changes to a schema under which all valid documents stay valid. Every other change is reported as
//! undecided.
//!
//! The compatible changes are changed annotations, a new global declaration, a new optional element or attribute, a
//! lower `minOccurs`, a higher `maxOccurs`, an additional enumeration value, and a wider or removed limit.
//! [`super::overlap`] finds the exceptions.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::components::Components;
use super::document::{Node, built_in, split_name};
use super::overlap::{self, NodeSet};
use crate::budget::{Budget, MAX_MESSAGES};
use crate::error::{Error, shorten};
use crate::format::Direction;

/// Why documents of `writer` may be invalid for `reader`.
pub(super) fn check(
    reader: &Components,
    writer: &Components,
    direction: Direction,
    budget: &mut Budget,
) -> Result<Vec<String>, Error> {
    reader.nodes().chain(writer.nodes()).try_for_each(|node| node.spend(budget))?;
    let is_reference = |name: &String| built_in(name).is_some_and(|local| local.starts_with("IDREF"));
    let mut comparison = Comparison {
        overlapping: overlap::overlapping_nodes(reader, budget)?,
        has_constraints: reader.nodes().any(|node| node.kind == "field" || node.attributes.values().any(is_reference)),
        reader,
        reader_age: direction.reader(),
        path: Vec::new(),
        found: Vec::new(),
        budget,
    };
    for (key, written) in &writer.0 {
        match reader.0.get(key) {
            Some(read) => comparison.nodes(read, written)?,
            None => comparison.report(written, "lacks the declaration")?,
        }
    }
    let wildcards = overlap::validating_wildcards(writer);
    for (_, added) in reader.0.iter().filter(|(key, _)| !writer.0.contains_key(key)) {
        if added.get("substitutionGroup").is_some() {
            comparison.report(added, "adds a member of a substitution group")?;
        } else if matches!(added.kind, "element" | "attribute")
            && overlap::was_unchecked(&wildcards, added, comparison.budget)?
        {
            comparison.report(added, "declares content that a wildcard could match")?;
        }
    }
    Ok(comparison.found)
}

struct Comparison<'a> {
    reader: &'a Components,
    /// Nodes of the reader.
    overlapping: NodeSet,
    /// Whether the reader has keys or references, which the default of a new attribute could violate.
    has_constraints: bool,
    reader_age: &'static str,
    /// The reader's nodes above the compared one.
    path: Vec<&'a Node>,
    found: Vec<String>,
    budget: &'a mut Budget,
}

/// What tells a node from its siblings, and finds it in the other version.
fn key(node: &Node) -> (&str, &str) {
    match node.kind {
        "enumeration" | "pattern" => (node.kind, node.get("value").unwrap_or_default()),
        kind => (kind, node.name()),
    }
}

/// For a facet that is a limit, the direction in which its value allows more.
fn widening(node: &Node) -> Option<Ordering> {
    match node.kind {
        "minLength" | "minInclusive" | "minExclusive" => Some(Ordering::Less),
        "maxLength" | "maxInclusive" | "maxExclusive" | "totalDigits" | "fractionDigits" => Some(Ordering::Greater),
        _ => None,
    }
}

impl<'a> Comparison<'a> {
    fn report(&mut self, node: &Node, change: &str) -> Result<(), Error> {
        if self.found.len() == MAX_MESSAGES {
            return Ok(());
        }
        let steps = self.path.iter().copied().chain([node]).map(|node| match key(node) {
            (kind, "") => format!("/{kind}"),
            (kind, name) => format!("/{kind}[{}]", split_name(name).1.split('\0').next().unwrap_or_default()),
        });
        let (path, reader) = (steps.collect::<String>(), self.reader_age);
        self.budget.spend_bytes(path.len())?;
        self.found.push(shorten(format!(
            "{{errorType:\"UNDECIDED_CHANGE\", description:\"Compatibility cannot be decided: the {reader} schema \
             {change} at path '{path}'\"}}"
        )));
        Ok(())
    }

    fn overlaps(&self, node: &Node) -> bool {
        self.overlapping.contains(&std::ptr::from_ref(node))
    }

    fn nodes(&mut self, read: &'a Node, written: &Node) -> Result<(), Error> {
        self.budget.spend(8 + 4 * (read.children.len() + written.children.len()))?;
        if read.kind != written.kind {
            return self.report(read, "has another kind of type");
        }
        for name in read.attributes.keys().chain(written.attributes.keys()).collect::<BTreeSet<_>>() {
            if read.get(name) != written.get(name) && !self.is_wider(name, read, written) {
                self.report(read, &format!("has another value of '{name}'"))?;
            }
        }
        self.path.push(read);
        self.children(read, written)?;
        self.path.pop();
        Ok(())
    }

    fn is_wider(&self, attribute: &str, read: &Node, written: &Node) -> bool {
        match attribute {
            "minOccurs" => !self.overlaps(read) && read.occurs(attribute) <= written.occurs(attribute),
            "maxOccurs" => !self.overlaps(read) && read.occurs(attribute) >= written.occurs(attribute),
            "value" => {
                let order = read.get(attribute).zip(written.get(attribute)).and_then(|(a, b)| compare_limits(a, b));
                widening(read).is_some_and(|wider| order == Some(wider) || order == Some(Ordering::Equal))
            }
            _ => false,
        }
    }

    /// Pairs each child of the writer with the first unused one of the reader that has its key.
    fn children(&mut self, read: &'a Node, written: &Node) -> Result<(), Error> {
        let mut unused = BTreeMap::<_, VecDeque<usize>>::new();
        for (position, child) in read.children.iter().enumerate() {
            unused.entry(key(child)).or_default().push_back(position);
        }
        let mut previous = 0;
        for child in &written.children {
            match unused.get_mut(&key(child)).and_then(VecDeque::pop_front) {
                Some(position) if read.kind == "sequence" && position < previous => {
                    self.report(child, "has another order")?;
                }
                Some(position) => {
                    previous = position;
                    self.nodes(&read.children[position], child)?;
                }
                None if widening(child).is_some() => {}
                None => self.report(child, "lacks the declaration")?,
            }
        }
        let has_enumeration = written.children.iter().any(|child| child.kind == "enumeration");
        for added in unused.into_values().flatten().map(|position| &read.children[position]) {
            if added.kind == "enumeration" && has_enumeration {
                continue;
            }
            if !self.is_optional(added) {
                self.report(added, "adds a declaration that is not optional")?;
            } else if self.overlaps(added) {
                self.report(added, "adds content that a wildcard or another declaration could match")?;
            }
        }
        Ok(())
    }

    /// Whether a document without the node's content is as valid as before.
    fn is_optional(&self, node: &Node) -> bool {
        match node.kind {
            "attribute" => {
                let global = node.get("ref").and_then(|name| self.reader.get("attribute", name));
                let has_default = |node: &Node| node.get("default").or(node.get("fixed")).is_some();
                node.get("use").is_none()
                    && !(self.has_constraints && global.into_iter().chain([node]).any(has_default))
            }
            "element" | "group" | "choice" | "sequence" | "all" if node.occurs("minOccurs") == Some(0) => true,
            "sequence" | "all" => node.children.iter().all(|child| self.is_optional(child)),
            _ => false,
        }
    }
}

/// Compares two decimal numbers exactly, or two dates or times of the same layout without an offset.
fn compare_limits(left: &str, right: &str) -> Option<Ordering> {
    if let Some((left, right)) = decimal(left).zip(decimal(right)) {
        return Some(match (left.0, right.0) {
            (false, false) => left.1.cmp(&right.1),
            (true, true) => right.1.cmp(&left.1),
            (left, right) => right.cmp(&left),
        });
    }
    let layout = |text: &str| text.replace(|character: char| character.is_ascii_digit(), "0");
    let is_time = matches!(layout(left).trim_end_matches('Z'), "0000-00-00" | "0000-00-00T00:00:00");
    (is_time && layout(left) == layout(right)).then(|| left.cmp(right))
}

/// Whether a number is negative, and a key that orders magnitudes.
fn decimal(text: &str) -> Option<(bool, (usize, &str, &str))> {
    let text = text.trim();
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = !digits.is_empty() && whole.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit());
    let whole = whole.trim_start_matches('0');
    is_number.then(|| (text.starts_with('-'), (whole.len(), whole, fraction.trim_end_matches('0'))))
}
