// SPDX-License-Identifier: Apache-2.0
//! Checks whether a reader's schema accepts the values that a writer's schema accepts. The verdicts match Confluent's
//! registry with the policy STRICT.
//!
//! These verdicts do not prove compatibility. They ignore changes inside `if`, `contains`, `propertyNames` and
//! `patternProperties`, and they ignore `required` for properties without a schema.
//!
//! A pair of nodes is assumed to be compatible until its check fails. The pairs that relied on that assumption are then
//! checked again. As a result, recursive schemas need neither a stack nor a special case.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt::Display;
use std::mem::{discriminant, take};

use super::decimal::Decimal;
use super::difference::{describe, name_of};
use super::graph::{
    ArrayRules, Branch, Combinator, FALSE, Kind, Node, NodeId, ObjectRules, ROOT, Remainder, TRUE, follow, lookup_bytes,
};
use super::matching;
use super::pattern::Patterns;
use crate::budget::{Budget, MAX_MESSAGES};
use crate::error::{Error, shorten};
use crate::format::Direction;

/// A pair with its entries in lists and tables that have just grown.
const PAIR_BYTES: usize = 192;
/// A finding with its name and the keywords of its path.
const FINDING_BYTES: usize = 160;

pub(super) fn compare(
    writer: &[Node],
    reader: &[Node],
    direction: Direction,
    budget: &mut Budget,
) -> Result<Vec<String>, Error> {
    let mut comparison = Comparison {
        old: writer,
        new: reader,
        is_reversed: false,
        budget,
        patterns: Patterns::default(),
        pairs: Vec::new(),
        indexes: HashMap::new(),
        unchecked: BTreeSet::new(),
        current: 0,
        findings: Vec::new(),
    };
    comparison.pair(ROOT, ROOT)?;
    // The newest pair comes first, so a pair is checked again only when those that it has found are settled.
    while let Some(pair) = comparison.unchecked.pop_last() {
        if comparison.pairs[pair].is_compatible && !comparison.check(pair)?.is_empty() {
            comparison.pairs[pair].is_compatible = false;
            comparison.unchecked.extend(take(&mut comparison.pairs[pair].dependents));
        }
    }
    let (mut messages, mut explained) = (Vec::new(), HashSet::new());
    let mut findings = Vec::from_iter((!comparison.pairs[0].is_compatible).then(|| (String::new(), Cause::Pair(0))));
    while messages.len() < MAX_MESSAGES
        && let Some((path, cause)) = findings.pop()
    {
        match cause {
            Cause::Difference(name) => messages.push(describe(&name, &path, direction)),
            Cause::Pair(pair) if explained.insert(pair) => {
                for (below, cause) in comparison.check(pair)?.into_iter().rev() {
                    comparison.budget.spend_bytes(path.len())?;
                    findings.push((shorten(format!("{path}{below}")), cause));
                }
            }
            Cause::Pair(_) => {}
        }
    }
    Ok(messages)
}

/// A node of the writer, and the node of the reader that must accept its values.
struct Pair {
    old: NodeId,
    new: NodeId,
    /// Below `not`, the schemas change their roles: `old` is a node of the reader.
    is_reversed: bool,
    is_compatible: bool,
    dependents: Vec<usize>,
}

enum Cause {
    Difference(String),
    Pair(usize),
}

/// What a schema says about a property or item that it does not name.
#[derive(Clone, Copy, PartialEq)]
enum ContentModel {
    Open,
    Partial(NodeId),
    Closed,
}

struct Comparison<'a> {
    /// The nodes that must be accepted, and those that must accept them.
    old: &'a [Node],
    new: &'a [Node],
    is_reversed: bool,
    budget: &'a mut Budget,
    patterns: Patterns<'a>,
    pairs: Vec<Pair>,
    indexes: HashMap<(NodeId, NodeId, bool), usize>,
    unchecked: BTreeSet<usize>,
    /// The pair that is being checked, and its incompatibilities with their paths.
    current: usize,
    findings: Vec<(String, Cause)>,
}

impl<'a> Comparison<'a> {
    fn reverse(&mut self) {
        (self.old, self.new, self.is_reversed) = (self.new, self.old, !self.is_reversed);
    }

    /// The index of a pair on which the current one depends.
    fn pair(&mut self, old: NodeId, new: NodeId) -> Result<usize, Error> {
        let (old, new, is_reversed) = (follow(self.old, old), follow(self.new, new), self.is_reversed);
        let index = *self.indexes.entry((old, new, is_reversed)).or_insert(self.pairs.len());
        if index == self.pairs.len() {
            self.budget.spend_bytes(PAIR_BYTES)?;
            self.pairs.push(Pair { old, new, is_reversed, is_compatible: true, dependents: Vec::new() });
            self.unchecked.insert(index);
        }
        self.budget.spend(1)?;
        self.pairs[index].dependents.push(self.current);
        Ok(index)
    }

    fn fits(&mut self, old: NodeId, new: NodeId) -> Result<bool, Error> {
        self.pair(old, new).map(|pair| self.pairs[pair].is_compatible)
    }

    /// Like [`Self::fits`], but the differences of this pair are also those of the current one.
    fn descend(&mut self, path: &dyn Display, old: NodeId, new: NodeId) -> Result<bool, Error> {
        let pair = self.pair(old, new)?;
        if !self.pairs[pair].is_compatible {
            self.findings.push((path.to_string(), Cause::Pair(pair)));
        }
        Ok(self.pairs[pair].is_compatible)
    }

    fn report(&mut self, path: &dyn Display, name: &str) {
        // One difference is enough for the verdict.
        if self.findings.is_empty() || !self.pairs[self.current].is_compatible {
            self.findings.push((path.to_string(), Cause::Difference(name.to_owned())));
        }
    }

    fn check(&mut self, pair: usize) -> Result<Vec<(String, Cause)>, Error> {
        let Pair { old, new, is_reversed, .. } = self.pairs[pair];
        if is_reversed != self.is_reversed {
            self.reverse();
        }
        self.current = pair;
        if discriminant(&self.old[old].kind) == discriminant(&self.new[new].kind) {
            self.check_same_kind(&self.old[old].kind, &self.new[new].kind)?;
            self.check_limits(&self.old[old], &self.new[new])?;
        } else if !self.may_change_kind(old, new)? {
            self.report(&"", "TYPE_CHANGED");
        }
        self.budget.spend_bytes(self.findings.len() * FINDING_BYTES)?;
        Ok(take(&mut self.findings))
    }

    fn may_change_kind(&mut self, old: NodeId, new: NodeId) -> Result<bool, Error> {
        let mut fits = self.old[old].is_connect_bytes && self.new[new].is_connect_bytes;
        match (&self.old[old].kind, &self.new[new].kind) {
            (Kind::Nothing, _) | (_, Kind::Anything) => fits = true,
            (_, Kind::Combined(combinator, branches)) if *combinator != Combinator::All || branches.len() == 1 => {
                for branch in branches {
                    fits |= self.fits(old, branch.node)?;
                }
            }
            (Kind::Combined(combinator, branches), _) if *combinator == Combinator::All || branches.len() == 1 => {
                for branch in branches {
                    fits |= self.fits(branch.node, new)?;
                }
            }
            _ => {}
        }
        Ok(fits)
    }

    fn check_same_kind(&mut self, old: &'a Kind, new: &'a Kind) -> Result<(), Error> {
        match (old, new) {
            (Kind::Number { is_integer: was_integer, divisor: old }, Kind::Number { is_integer, divisor: new }) => {
                self.budget.spend(old.iter().chain(new).map(Decimal::digit_count).sum())?;
                match (old, new) {
                    (None, Some(_)) => self.report(&"/multipleOf", "MULTIPLE_OF_ADDED"),
                    (Some(old), Some(new)) if !old.is_multiple_of(new) => {
                        let name = if new.is_multiple_of(old) { "MULTIPLE_OF_EXPANDED" } else { "MULTIPLE_OF_CHANGED" };
                        self.report(&"/multipleOf", name);
                    }
                    _ => {}
                }
                if *is_integer && !was_integer {
                    self.report(&"", "TYPE_NARROWED");
                }
            }
            (Kind::String { pattern: old }, Kind::String { pattern: Some(new) }) => {
                self.budget.spend_bytes(new.len())?;
                if old.as_ref() != Some(new) {
                    self.report(&"/pattern", if old.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" });
                }
            }
            (Kind::Const(old), Kind::Const(new)) => {
                self.budget.spend_bytes(new.len())?;
                if old != new {
                    self.report(&"/const", "ENUM_ARRAY_CHANGED");
                }
            }
            (Kind::Enum(old), Kind::Enum(new)) => {
                self.budget.spend_bytes(lookup_bytes(old.iter().chain(new)))?;
                if !old.is_subset(new) {
                    self.report(
                        &"/enum",
                        if new.is_subset(old) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" },
                    );
                }
            }
            (Kind::Not(old), Kind::Not(new)) => {
                self.reverse();
                let fits = self.fits(*new, *old)?;
                self.reverse();
                if !fits {
                    self.report(&"/not", "NOT_TYPE_EXTENDED");
                }
            }
            (Kind::Combined(before, old), Kind::Combined(after, new)) => {
                self.check_branches((*before, *after), old, new)?;
            }
            (Kind::Array(old), Kind::Array(new)) => self.check_array(old, new)?,
            (Kind::Object(old), Kind::Object(new)) => {
                let names = lookup_bytes(old.properties.keys().chain(new.properties.keys()));
                self.budget.spend_bytes(names + old.condition_bytes + new.condition_bytes)?;
                self.check_properties(old, new)?;
                self.check_dependencies(old, new)?;
                self.check_remainder("additionalProperties", old.remainder.additional, new.remainder.additional)?;
                self.check_remainder("unevaluatedProperties", old.remainder.unevaluated, new.remainder.unevaluated)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_limits(&mut self, old: &Node, new: &Node) -> Result<(), Error> {
        for limit in &new.limits {
            self.budget.spend_bytes(limit.value.digit_count())?;
            let change = match old.limits.iter().find(|old| old.keyword == limit.keyword) {
                None => "ADDED",
                Some(old) if old.value.compare(&limit.value) != limit.beyond => continue,
                Some(_) if limit.beyond.is_gt() => "DECREASED",
                Some(_) => "INCREASED",
            };
            self.report(&format_args!("/{}", limit.keyword), &format!("{}_{change}", name_of(limit.keyword)));
        }
        Ok(())
    }

    fn check_branches(
        &mut self,
        (before, after): (Combinator, Combinator),
        old: &[Branch],
        new: &[Branch],
    ) -> Result<(), Error> {
        // With a single branch, all combinators mean the same.
        let is_comparable = match (before, old.len(), after, new.len()) {
            (_, _, Combinator::Any, _) | (_, 1, _, 1) | (_, 1, Combinator::One, _) | (Combinator::All, _, _, 1) => true,
            _ => before == after,
        };
        if !is_comparable {
            self.report(&"", "COMBINED_TYPE_CHANGED");
            return Ok(());
        }
        self.budget.spend(2 * (old.len() + new.len()))?;
        let [old, new] = [old, new].map(|branches| {
            let mut seen = HashSet::new();
            branches.iter().copied().filter(|branch| seen.insert(branch.fingerprint)).collect::<Vec<_>>()
        });
        if old.len() < new.len() && after == Combinator::All {
            self.report(&"", "PRODUCT_TYPE_EXTENDED");
        } else if old.len() > new.len() && before != Combinator::All {
            self.report(&"", "SUM_TYPE_NARROWED");
        }
        let is_covered = if old.len() <= new.len() {
            matching::covers(&old, &new, &mut |old, new| self.fits(old, new))?
        } else {
            matching::covers(&new, &old, &mut |new, old| self.fits(old, new))?
        };
        if !is_covered {
            self.report(&"", "COMBINED_TYPE_SUBSCHEMAS_CHANGED");
        }
        Ok(())
    }

    fn check_array(&mut self, old: &ArrayRules, new: &ArrayRules) -> Result<(), Error> {
        match (old.each, new.each) {
            (None, Some(_)) => self.report(&"/items", "SCHEMA_ADDED"),
            (Some(old), Some(new)) => _ = self.descend(&"/items", old, new)?,
            (_, None) => {}
        }
        for index in 0..old.tuple.len().max(new.tuple.len()) {
            self.budget.spend(1)?;
            let path = format_args!("/items/{index}");
            match (old.tuple.get(index), new.tuple.get(index)) {
                (Some(old), Some(new)) => _ = self.descend(&path, *old, *new)?,
                (Some(item), None) => {
                    self.check_removed(&path, "ITEM", *item, content_model(self.new, new.remainder))?;
                }
                (None, _) => {
                    self.check_added(&path, "ITEM", content_model(self.old, old.remainder), new.tuple[index])?;
                }
            }
        }
        if new.is_unique && !old.is_unique {
            self.report(&"/uniqueItems", "UNIQUE_ITEMS_ADDED");
        }
        self.check_remainder("additionalItems", old.remainder.additional, new.remainder.additional)?;
        self.check_remainder("unevaluatedItems", old.remainder.unevaluated, new.remainder.unevaluated)
    }

    fn check_properties(&mut self, old: &'a ObjectRules, new: &'a ObjectRules) -> Result<(), Error> {
        for (name, &schema) in &new.properties {
            let path = format_args!("/properties/{name}");
            let (is_required, has_default) = (new.required.contains(name), self.new[schema].has_default);
            if let Some(before) = old.properties.get(name) {
                if is_required && !has_default && !old.required.contains(name) {
                    self.report(&format_args!("/required/{name}"), "REQUIRED_ATTRIBUTE_ADDED");
                }
                self.descend(&path, *before, schema)?;
                continue;
            }
            let model = self.property_model(self.old, old, name)?;
            let noun = match (model, is_required, has_default) {
                (ContentModel::Open, false, _) => "OPTIONAL_PROPERTY",
                (ContentModel::Open, true, false) => "REQUIRED_PROPERTY",
                (ContentModel::Open, true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT",
                _ => "PROPERTY",
            };
            self.check_added(&path, noun, model, schema)?;
            if model != ContentModel::Open && is_required && !has_default {
                self.report(&path, "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL");
            }
        }
        for (name, schema) in old.properties.iter().filter(|(name, _)| !new.properties.contains_key(*name)) {
            let model = self.property_model(self.new, new, name)?;
            self.check_removed(&format_args!("/properties/{name}"), "PROPERTY", *schema, model)?;
        }
        Ok(())
    }

    /// For Confluent's registry an object with `patternProperties` is never open.
    fn property_model(&mut self, nodes: &[Node], rules: &'a ObjectRules, name: &str) -> Result<ContentModel, Error> {
        for (pattern, schema) in &rules.patterns {
            if self.patterns.is_match(pattern, name, self.budget)? {
                return Ok(ContentModel::Partial(*schema));
            }
        }
        let model = content_model(nodes, rules.remainder);
        Ok(if model == ContentModel::Open && !rules.patterns.is_empty() { ContentModel::Closed } else { model })
    }

    fn check_added(&mut self, path: &dyn Display, noun: &str, old: ContentModel, new: NodeId) -> Result<(), Error> {
        let change = match old {
            ContentModel::Open if !matches!(self.new[new].kind, Kind::Anything) => "TO_OPEN",
            ContentModel::Partial(old) if !self.descend(path, old, new)? => "NOT_COVERED_BY_PARTIALLY_OPEN",
            _ => return Ok(()),
        };
        self.report(path, &format!("{noun}_ADDED_{change}_CONTENT_MODEL"));
        Ok(())
    }

    fn check_removed(&mut self, path: &dyn Display, noun: &str, old: NodeId, new: ContentModel) -> Result<(), Error> {
        let change = match new {
            ContentModel::Closed if old != FALSE => "FROM_CLOSED",
            ContentModel::Partial(new) if !self.descend(path, old, new)? => "NOT_COVERED_BY_PARTIALLY_OPEN",
            _ => return Ok(()),
        };
        self.report(path, &format!("{noun}_REMOVED_{change}_CONTENT_MODEL"));
        Ok(())
    }

    fn check_dependencies(&mut self, old: &ObjectRules, new: &ObjectRules) -> Result<(), Error> {
        for (name, names) in &new.dependent_names {
            let difference = match old.dependent_names.get(name) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(before) if names.is_subset(before) => continue,
                Some(before) if before.is_subset(names) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.report(&format_args!("/dependencies/{name}"), difference);
        }
        for (name, schema) in &new.dependent_schemas {
            let path = format_args!("/dependencies/{name}");
            match old.dependent_schemas.get(name) {
                None => self.report(&path, "DEPENDENCY_SCHEMA_ADDED"),
                Some(before) => _ = self.descend(&path, *before, *schema)?,
            }
        }
        Ok(())
    }

    fn check_remainder(&mut self, keyword: &str, old: Option<NodeId>, new: Option<NodeId>) -> Result<(), Error> {
        let path = format_args!("/{keyword}");
        match (old.unwrap_or(TRUE), new.unwrap_or(TRUE)) {
            (FALSE, _) | (_, TRUE) => {}
            (_, FALSE) => self.report(&path, &format!("{}_REMOVED", name_of(keyword))),
            (TRUE, _) => self.report(&path, &format!("{}_NARROWED", name_of(keyword))),
            (old, new) => _ = self.descend(&path, old, new)?,
        }
        Ok(())
    }
}

fn content_model(nodes: &[Node], remainder: Remainder) -> ContentModel {
    let unevaluated = remainder.unevaluated.filter(|schema| !matches!(nodes[*schema].kind, Kind::Anything));
    match remainder.additional.filter(|schema| *schema != TRUE).or(unevaluated) {
        None => ContentModel::Open,
        Some(FALSE) => ContentModel::Closed,
        Some(schema) => ContentModel::Partial(schema),
    }
}
