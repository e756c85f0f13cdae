// SPDX-License-Identifier: Apache-2.0
//! Finds the declarations that compete with a wildcard or with each other for an element or attribute of a document.
//!
//! Widening one of them can hand content to a stricter declaration, or break the rule "Unique Particle Attribution"
//! (XML Schema Part 1, section 3.8.6).

use std::collections::HashSet;

use super::components::Components;
use super::document::{Node, built_in, split_name};
use crate::budget::Budget;
use crate::error::Error;

/// Nodes by their address.
pub(super) type NodeSet = HashSet<*const Node>;

fn is_any_type(name: Option<&str>) -> bool {
    name.and_then(built_in) == Some("anyType")
}

/// Whether the node allows all content of `anyType`, and validates it where a global declaration exists.
fn is_untyped(node: &Node) -> bool {
    let has_type = || {
        ["type", "ref", "substitutionGroup"].iter().any(|attribute| node.get(attribute).is_some())
            || node.children.iter().any(|child| child.kind.ends_with("Type"))
    };
    match node.kind {
        "extension" => is_any_type(node.get("base")),
        "element" => is_any_type(node.get("type")) || !has_type(),
        _ => false,
    }
}

/// The wildcards that apply a global declaration if there is one. `strict` counts, since `xsi:type` also satisfies it.
pub(super) fn validating_wildcards(schema: &Components) -> Vec<&Node> {
    let validates = |node: &Node| match node.kind {
        "any" => node.get("processContents") != Some("skip"),
        "anyAttribute" => node.get("processContents") == Some("lax"),
        _ => is_untyped(node),
    };
    schema.nodes().filter(|node| validates(node)).collect()
}

/// Whether one of the validating wildcards lets a document have this global element or attribute without a declaration.
pub(super) fn was_unchecked(wildcards: &[&Node], global: &Node, budget: &mut Budget) -> Result<bool, Error> {
    for wildcard in wildcards {
        // Inside an undeclared element, names of all namespaces are validated laxly.
        if wildcard.kind != "anyAttribute" || matches(wildcard, global, budget)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn matches(wildcard: &Node, declaration: &Node, budget: &mut Budget) -> Result<bool, Error> {
    wildcard.spend(budget)?;
    declaration.spend(budget)?;
    if matches!((wildcard.kind, declaration.kind), ("any", "attribute") | ("anyAttribute", "element")) {
        return Ok(false);
    }
    let (namespace, _) = split_name(declaration.name());
    let is_target = wildcard.get("targetNamespace") == Some(namespace);
    Ok(wildcard.get("namespace").unwrap_or("##any").split_ascii_whitespace().any(|allowed| match allowed {
        "##any" => true,
        "##other" => !is_target && !namespace.is_empty(),
        "##targetNamespace" => is_target,
        "##local" => namespace.is_empty(),
        _ => allowed == namespace,
    }))
}

/// The attributes that overlap with another one of their type, and all particles of a type in which two overlap.
pub(super) fn overlapping_nodes(schema: &Components, budget: &mut Budget) -> Result<NodeSet, Error> {
    let heads: HashSet<_> = schema.0.values().filter_map(|node| node.get("substitutionGroup")).collect();
    let mut overlapping = NodeSet::new();
    for complex_type in schema.nodes().filter(|node| node.kind == "complexType") {
        let content = flatten(schema, complex_type, budget)?;
        let is_wildcard = |node: &&Node| node.kind.starts_with("any") || (node.kind == "extension" && is_untyped(node));
        let wildcards: Vec<_> = content.iter().copied().filter(is_wildcard).collect();
        // The content of a restriction must stay within that of its base, which is not checked here.
        let is_restricted = content.iter().any(|node| node.kind == "restriction" && !is_any_type(node.get("base")));
        let mut is_ambiguous = is_restricted || wildcards.iter().filter(|node| node.kind != "anyAttribute").count() > 1;
        let (mut names, mut repeated) = (HashSet::new(), HashSet::new());
        for node in content.iter().filter(|node| matches!(node.kind, "element" | "attribute")) {
            let mut overlaps = !names.insert((node.kind, node.name()));
            for wildcard in &wildcards {
                overlaps |= matches(wildcard, node, budget)?;
            }
            if node.kind == "element" {
                is_ambiguous |= overlaps || node.get("ref").is_some_and(|name| heads.contains(name));
            } else if overlaps || is_restricted {
                repeated.insert(node.name());
            }
        }
        let is_affected = |node: &&Node| match node.kind {
            "attribute" => repeated.contains(node.name()),
            _ => is_ambiguous,
        };
        overlapping.extend(content.into_iter().filter(is_affected).map(std::ptr::from_ref));
    }
    Ok(overlapping)
}

/// The particles and attributes of a type, with those of its groups and base types. A cycle ends with the budget.
fn flatten<'a>(schema: &'a Components, complex_type: &'a Node, budget: &mut Budget) -> Result<Vec<&'a Node>, Error> {
    let mut content = vec![complex_type];
    let mut next = 0;
    while let Some(&node) = content.get(next) {
        next += 1;
        node.spend(budget)?;
        let referenced = match node.kind {
            "element" | "attribute" | "simpleType" => continue,
            "extension" | "restriction" => node.get("base").and_then(|name| schema.get("type", name)),
            kind => node.get("ref").and_then(|name| schema.get(kind, name)),
        };
        budget.spend(2 * node.children.len())?;
        content.extend(node.children.iter().chain(referenced));
    }
    Ok(content)
}
