// SPDX-License-Identifier: Apache-2.0
//! Checks a value against a schema. `format` and the `content` keywords are treated as annotations and not checked,
//! which is the specification's default.

use std::collections::HashSet;
use std::fmt;

use super::decimal::Decimal;
use super::graph::{
    ArrayRules, Branch, Combinator, Kind, Node, NodeId, ObjectRules, ROOT, follow, lookup_bytes, value_key,
};
use super::pattern::Patterns;
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

pub(super) fn validate(nodes: &[Node], value: &Json, budget: &mut Budget) -> Result<(), Error> {
    let mut validator = Validator { nodes, patterns: Patterns::default(), evaluated: Vec::new() };
    validator.check(ROOT, value, 0, budget).map_err(|failure| match failure {
        Failure::Mismatch(text) => Error::invalid(format!("#{text}")),
        Failure::Undecided(error) => error,
    })
}

enum Failure {
    /// The path below the checked value, and the reason.
    Mismatch(String),
    /// Ends the validation, also below `not` or `anyOf`.
    Undecided(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Undecided(error)
    }
}

type Checked = Result<(), Failure>;

fn require(holds: bool, reason: impl fmt::Display) -> Checked {
    if holds { Ok(()) } else { Err(Failure::Mismatch(format!(": {reason}"))) }
}

fn passes(checked: Checked) -> Result<bool, Error> {
    match checked {
        Err(Failure::Undecided(error)) => Err(error),
        checked => Ok(checked.is_ok()),
    }
}

struct Validator<'a> {
    nodes: &'a [Node],
    patterns: Patterns<'a>,
    /// A stack of the indexes of members or items that a keyword has accepted, for `unevaluatedProperties` and `unevaluatedItems`.
    evaluated: Vec<usize>,
}

impl<'a> Validator<'a> {
    /// `start` is where the entries of the enclosing schema begin in [`Self::evaluated`].
    fn check(&mut self, id: NodeId, value: &Json, start: usize, budget: &mut Budget) -> Checked {
        let (node, before) = (&self.nodes[follow(self.nodes, id)], self.evaluated.len());
        let start = if node.is_part { start } else { before };
        let checked = budget.nested(|budget| Ok(self.check_node(node, value, start, budget)))?;
        if let Err(Failure::Mismatch(text)) = &checked {
            budget.spend_bytes(text.len())?;
            self.evaluated.truncate(before);
        }
        checked
    }

    /// Checks the member or item at `index`.
    fn check_child(
        &mut self,
        id: NodeId,
        (index, name): (usize, &dyn fmt::Display),
        value: &Json,
        budget: &mut Budget,
    ) -> Checked {
        let before = self.evaluated.len();
        self.check(id, value, before, budget).map_err(|failure| match failure {
            Failure::Mismatch(text) => Failure::Mismatch(format!("/{name}{text}")),
            undecided @ Failure::Undecided(_) => undecided,
        })?;
        self.evaluated.truncate(before);
        self.evaluated.push(index);
        Ok(())
    }

    fn check_node(&mut self, node: &'a Node, value: &Json, start: usize, budget: &mut Budget) -> Checked {
        match (&node.kind, value) {
            (Kind::Not(inner), _) => {
                require(!passes(self.check(*inner, value, start, budget))?, "matches the schema of not")
            }
            (Kind::Conditional { condition, then, otherwise }, _) => {
                let holds = passes(self.check(*condition, value, start, budget))?;
                self.check(if holds { *then } else { *otherwise }, value, start, budget)
            }
            (Kind::Combined(combinator, branches), _) => {
                self.check_branches(*combinator, branches, value, start, budget)
            }
            (Kind::Array(rules), Json::Array(items)) => self.check_array(node, rules, items, start, budget),
            (Kind::Object(rules), Json::Object(members)) => {
                check_limits(node, "Properties", &members.len().to_string(), budget)?;
                self.check_conditions(rules, value, budget)?;
                self.check_members(rules, members, start, budget)
            }
            _ => self.check_leaf(node, value, budget),
        }
    }

    fn check_leaf(&mut self, node: &'a Node, value: &Json, budget: &mut Budget) -> Checked {
        let wrong_type = |name: &str| require(!node.requires_type, format_args!("expected {name}"));
        match (&node.kind, value) {
            (Kind::Nothing, _) => require(false, "the schema allows no value here"),
            (Kind::Enum(keys), _) => require(keys.contains(&value_key(value, budget)?), "is not a value of enum"),
            (Kind::Const(key), _) => require(*key == value_key(value, budget)?, "is not the value of const"),
            (Kind::Number { is_integer, divisor }, Json::Number(text)) => {
                budget.spend_bytes(4 * (text.len() + divisor.as_ref().map_or(0, Decimal::digit_count)))?;
                let number = Decimal::parse(text)?;
                require(!is_integer || number.is_integer(), "expected an integer")?;
                require(divisor.as_ref().is_none_or(|divisor| number.is_multiple_of(divisor)), "violates multipleOf")?;
                check_limits(node, "", text, budget)
            }
            (Kind::String { pattern }, Json::String(text)) => {
                budget.spend_bytes(text.len())?;
                check_limits(node, "Length", &text.chars().count().to_string(), budget)?;
                let Some(pattern) = pattern else { return Ok(()) };
                require(self.patterns.is_match(pattern, text, budget)?, format_args!("does not match {pattern}"))
            }
            (Kind::Null, _) => require(*value == Json::Null, "expected null"),
            (Kind::Boolean, _) => require(value.as_bool().is_some(), "expected a boolean"),
            (Kind::Number { is_integer, .. }, _) => wrong_type(if *is_integer { "an integer" } else { "a number" }),
            (Kind::String { .. }, _) => wrong_type("a string"),
            (Kind::Array(_), _) => wrong_type("an array"),
            (Kind::Object(_), _) => wrong_type("an object"),
            _ => Ok(()),
        }
    }

    fn check_branches(
        &mut self,
        combinator: Combinator,
        branches: &[Branch],
        value: &Json,
        start: usize,
        budget: &mut Budget,
    ) -> Checked {
        let (mut matches, mut closest) = (0, None::<String>);
        for branch in branches {
            match self.check(branch.node, value, start, budget) {
                Ok(()) => matches += 1,
                // The branch that fails inside the value is most likely the intended one.
                Err(Failure::Mismatch(text)) if combinator != Combinator::All => {
                    closest = closest.or(text.starts_with('/').then_some(text));
                }
                failed => return failed,
            }
        }
        match (combinator, matches, closest) {
            (Combinator::All, ..) | (Combinator::Any, 1.., _) | (_, 1, _) => Ok(()),
            (_, 0, Some(text)) => Err(Failure::Mismatch(text)),
            (_, 0, None) => require(false, "matches none of the alternatives"),
            _ => require(false, "matches several schemas of oneOf"),
        }
    }

    fn check_array(
        &mut self,
        node: &Node,
        rules: &ArrayRules,
        items: &[Json],
        start: usize,
        budget: &mut Budget,
    ) -> Checked {
        check_limits(node, "Items", &items.len().to_string(), budget)?;
        budget.spend(items.len())?;
        let (mut keys, mut contained) = (HashSet::new(), 0_usize);
        let other = rules.each.or(rules.remainder.additional.filter(|_| !rules.ignores_additional));
        for (index, item) in items.iter().enumerate() {
            require(!rules.is_unique || keys.insert(value_key(item, budget)?), "violates uniqueItems")?;
            if let Some(schema) = rules.tuple.get(index).copied().or(other) {
                self.check_child(schema, (index, &index), item, budget)?;
            }
            if let Some(schema) = rules.contains
                && passes(self.check_child(schema, (index, &index), item, budget))?
            {
                contained += 1;
                self.evaluated.pop_if(|_| !rules.contains_evaluates);
            }
        }
        let has_minimum = node.limits.iter().any(|limit| limit.keyword == "minContains");
        require(rules.contains.is_none() || has_minimum || contained > 0, "violates contains")?;
        check_limits(node, "Contains", &contained.to_string(), budget)?;
        let Some(schema) = rules.remainder.unevaluated else { return Ok(()) };
        for index in self.unevaluated(start, items.len(), budget)? {
            self.check_child(schema, (index, &index), &items[index], budget)?;
        }
        Ok(())
    }

    /// Checks the keywords that depend on the presence of properties.
    fn check_conditions(&mut self, rules: &ObjectRules, value: &Json, budget: &mut Budget) -> Checked {
        let names = value.as_object().unwrap_or_default().iter().map(|(name, _)| name);
        budget.spend_bytes(rules.condition_bytes + 2 * lookup_bytes(names.clone()))?;
        let present: HashSet<_> = names.collect();
        let dependent = rules.dependent_names.iter().filter(|(name, _)| present.contains(name));
        for name in rules.required.iter().chain(dependent.flat_map(|(_, names)| names)) {
            require(present.contains(name), format_args!("the required property {name} is missing"))?;
        }
        for (_, schema) in rules.dependent_schemas.iter().filter(|(name, _)| present.contains(name)) {
            self.check(*schema, value, 0, budget)?;
        }
        Ok(())
    }

    fn check_members(
        &mut self,
        rules: &'a ObjectRules,
        members: &[(String, Json)],
        start: usize,
        budget: &mut Budget,
    ) -> Checked {
        for (index, (name, value)) in members.iter().enumerate() {
            if let Some(schema) = rules.names {
                let is_valid = passes(self.check(schema, &Json::from(name.as_str()), 0, budget))?;
                require(is_valid, format_args!("the name {name} violates propertyNames"))?;
            }
            let mut schemas: Vec<_> = rules.properties.get(name).copied().into_iter().collect();
            for (pattern, schema) in &rules.patterns {
                schemas.extend(self.patterns.is_match(pattern, name, budget)?.then_some(*schema));
            }
            schemas.extend(rules.remainder.additional.filter(|_| schemas.is_empty()));
            for schema in schemas {
                self.check_child(schema, (index, name), value, budget)?;
            }
        }
        let Some(schema) = rules.remainder.unevaluated else { return Ok(()) };
        for index in self.unevaluated(start, members.len(), budget)? {
            self.check_child(schema, (index, &members[index].0), &members[index].1, budget)?;
        }
        Ok(())
    }

    fn unevaluated(&self, start: usize, count: usize, budget: &mut Budget) -> Result<Vec<usize>, Error> {
        budget.spend(self.evaluated.len() - start)?;
        let evaluated: HashSet<_> = self.evaluated[start..].iter().collect();
        Ok((0..count).filter(|index| !evaluated.contains(index)).collect())
    }
}

/// Checks a number against the limits whose keywords end with `unit`.
fn check_limits(node: &Node, unit: &str, number: &str, budget: &mut Budget) -> Checked {
    for limit in node.limits.iter().filter(|limit| limit.keyword.ends_with(unit)) {
        budget.spend_bytes(number.len())?;
        let order = Decimal::parse(number)?.compare(&limit.value);
        let is_beyond = order == limit.beyond || (limit.is_exclusive && order.is_eq());
        require(!is_beyond, format_args!("{number} violates {}", limit.keyword))?;
    }
    Ok(())
}
