// SPDX-License-Identifier: Apache-2.0
//! The global declarations of a schema and of the files that it includes and imports.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::document::{self, NAME_ATTRIBUTES, Node, XML_NAMESPACE, built_in, split_name};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::Dependency;

/// XML Schema Part 2, section 3.
const BUILT_IN_TYPES: &str = "string int long decimal boolean dateTime date time integer double float anyURI token \
    anyType anySimpleType duration gYearMonth gYear gMonthDay gDay gMonth hexBinary base64Binary QName NOTATION \
    normalizedString language NMTOKEN NMTOKENS Name NCName ID IDREF IDREFS ENTITY ENTITIES nonPositiveInteger \
    negativeInteger short byte nonNegativeInteger unsignedLong unsignedInt unsignedShort unsignedByte positiveInteger";

/// The declarations by symbol space and name. Simple and complex types share the space `type`.
#[derive(Default)]
pub(super) struct Components(pub(super) BTreeMap<(&'static str, String), Node>);

impl Components {
    /// The name of a reference is the `schemaLocation`, or the `namespace` of an import. Nothing is fetched.
    pub(super) fn load(text: &str, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<Self, Error> {
        let texts: HashMap<_, _> = dependencies.iter().map(|dependency| (dependency.name, dependency.text)).collect();
        let (mut components, mut seen) = (Self::default(), HashSet::new());
        let mut pending = vec![document::parse(text, "", budget)?];
        while let Some(mut file) = pending.pop() {
            for node in std::mem::take(&mut file.children) {
                let (namespace, adopted) = match node.kind {
                    "include" => (file.get("targetNamespace"), file.get("targetNamespace")),
                    "import" => (node.get("namespace"), None),
                    _ => {
                        components.declare(node)?;
                        continue;
                    }
                };
                let namespace = namespace.unwrap_or_default();
                let mut names = node.get("schemaLocation").into_iter().chain(node.get("namespace"));
                let Some((&name, text)) = names.find_map(|name| texts.get_key_value(name)) else {
                    if namespace == XML_NAMESPACE {
                        continue;
                    }
                    let name = node.get("schemaLocation").unwrap_or(namespace);
                    return Err(Error::invalid(format!("the {} '{name}' is not among the references", node.kind)));
                };
                budget.spend_bytes(namespace.len())?;
                if seen.insert((name, namespace.to_owned())) {
                    let other = document::parse(text, adopted.unwrap_or_default(), budget)?;
                    if other.get("targetNamespace") != Some(namespace) {
                        return Err(Error::invalid(format!("the target namespace of '{name}' is not '{namespace}'")));
                    }
                    pending.push(other);
                }
            }
        }
        components.nodes().try_for_each(|node| components.check(node, budget))?;
        Ok(components)
    }

    fn declare(&mut self, node: Node) -> Result<(), Error> {
        let space = match node.kind {
            "simpleType" | "complexType" => "type",
            "element" | "attribute" | "group" | "attributeGroup" | "notation" => node.kind,
            kind => return Err(Error::invalid(format!("'{kind}' is not allowed directly in 'schema'"))),
        };
        let name = node.get("name").ok_or_else(|| Error::invalid(format!("a global {space} has no name")))?;
        // References may lead to one file under two names.
        if self.get(space, name).is_some_and(|earlier| *earlier != node) {
            return Err(Error::invalid(format!("the {space} '{name}' is defined twice")));
        }
        self.0.insert((space, name.to_owned()), node);
        Ok(())
    }

    fn check(&self, node: &Node, budget: &mut Budget) -> Result<(), Error> {
        node.spend(budget)?;
        if node.occurs("minOccurs").zip(node.occurs("maxOccurs")).is_none_or(|(min, max)| min > max) {
            return Err(Error::invalid(format!(
                "the {} '{}' has an invalid minOccurs or maxOccurs",
                node.kind,
                node.name()
            )));
        }
        if matches!(node.kind, "element" | "attribute") && node.get("name").is_some() == node.get("ref").is_some() {
            return Err(Error::invalid(format!("an {} needs either 'name' or 'ref'", node.kind)));
        }
        for attribute in NAME_ATTRIBUTES {
            let space = match attribute {
                "refer" => continue,
                "ref" | "substitutionGroup" => node.kind,
                _ => "type",
            };
            for name in node.get(attribute).into_iter().flat_map(|names| names.split('\0')) {
                budget.spend(4)?;
                let is_predefined = match (space, split_name(name)) {
                    ("type", _) => {
                        built_in(name).is_some_and(|local| BUILT_IN_TYPES.split(' ').any(|known| known == local))
                    }
                    ("attribute", (XML_NAMESPACE, local)) => matches!(local, "lang" | "space" | "base" | "id"),
                    _ => false,
                };
                if !is_predefined && self.get(space, name).is_none() {
                    return Err(Error::invalid(format!("the {space} '{name}' is not defined")));
                }
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, space: &'static str, name: &str) -> Option<&Node> {
        self.0.get(&(space, name.to_owned()))
    }

    /// All nodes of all declarations.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.0.values().flat_map(Node::descendants)
    }
}
