// SPDX-License-Identifier: Apache-2.0
//! One XSD file as a tree without comments, prefixes and spaces between elements.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;

const XSD_NAMESPACE: &str = "http://www.w3.org/2001/XMLSchema";
pub(super) const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";

/// The elements of XSD 1.0 below `schema`, without `redefine` and the content of annotations.
const KINDS: &str = "element complexType sequence attribute simpleType restriction enumeration annotation extension \
    choice all any anyAttribute attributeGroup group complexContent simpleContent list union import include key keyref \
    unique selector field notation length minLength maxLength minInclusive maxInclusive minExclusive maxExclusive \
    totalDigits fractionDigits pattern whiteSpace";

/// The attributes whose values are qualified names.
pub(super) const NAME_ATTRIBUTES: [&str; 7] =
    ["type", "base", "itemType", "memberTypes", "ref", "substitutionGroup", "refer"];

/// The bytes of a node with the smallest table of attributes.
const NODE_BYTES: usize = 640;

/// An element of the schema language.
#[derive(PartialEq, Eq)]
pub(super) struct Node {
    /// The local name, such as `complexType`.
    pub(super) kind: &'static str,
    /// Qualified names are `{namespace}local`, and so is the `name` of a declaration. The defaults of the file are filled
    /// in. Values that XSD implies, `id` and foreign attributes are left out.
    pub(super) attributes: BTreeMap<String, String>,
    /// Without annotations.
    pub(super) children: Vec<Node>,
}

impl Node {
    pub(super) fn get(&self, attribute: &str) -> Option<&str> {
        self.attributes.get(attribute).map(String::as_str)
    }

    /// The name that the node declares or refers to; empty if it has none.
    pub(super) fn name(&self) -> &str {
        self.get("name").or_else(|| self.get("ref")).unwrap_or_default()
    }

    /// `minOccurs` or `maxOccurs`; `None` if it is no number.
    pub(super) fn occurs(&self, attribute: &str) -> Option<u128> {
        match self.get(attribute) {
            Some("unbounded") if attribute == "maxOccurs" => Some(u128::MAX),
            count => count.map_or(Some(1), |count| count.parse().ok()),
        }
    }

    /// Pays for reading the node's attributes.
    pub(super) fn spend(&self, budget: &mut Budget) -> Result<(), Error> {
        budget.spend_bytes(self.attributes.iter().map(|(name, value)| 16 + name.len() + value.len()).sum())
    }

    /// The node and all below it.
    pub(super) fn descendants(&self) -> impl Iterator<Item = &Self> {
        let mut pending = vec![self];
        std::iter::from_fn(move || pending.pop().inspect(|node| pending.extend(&node.children)))
    }
}

/// The namespace and the local part of `{namespace}local`.
pub(super) fn split_name(name: &str) -> (&str, &str) {
    name.strip_prefix('{').and_then(|name| name.rsplit_once('}')).unwrap_or(("", name))
}

/// The local part of a name in the namespace of XSD.
pub(super) fn built_in(name: &str) -> Option<&str> {
    let (namespace, local) = split_name(name);
    (namespace == XSD_NAMESPACE).then_some(local)
}

/// Parses XML of up to [`MAX_DEPTH`] levels, without a DTD. roxmltree compares all attributes of a tag in pairs, and
/// searches or copies the declared namespaces for each name, so that is paid first.
fn parse_xml<'a>(text: &'a str, budget: &mut Budget) -> Result<roxmltree::Document<'a>, Error> {
    budget.spend_bytes(text.len())?;
    let mut namespaces = 0;
    // No tag contains `<`, so each part has at most one.
    for tag in text.split('<') {
        let attributes = tag.matches('=').count();
        namespaces += tag.matches("xmlns").count();
        budget.spend((1 + attributes).saturating_mul(5 + (attributes + namespaces) / 8))?;
    }
    let document = roxmltree::Document::parse(text).map_err(|error| Error::invalid(format!("invalid XML: {error}")))?;
    let mut level = vec![document.root_element()];
    for _ in 0..MAX_DEPTH {
        level = level.iter().flat_map(roxmltree::Node::children).filter(roxmltree::Node::is_element).collect();
    }
    if level.is_empty() { Ok(document) } else { Err(Error::TooDeep) }
}

/// Returns the `schema` element. A file without a target namespace takes `adopted`, that of the file that includes it.
pub(super) fn parse(text: &str, adopted: &str, budget: &mut Budget) -> Result<Node, Error> {
    let document = parse_xml(text, budget)?;
    let root = document.root_element();
    if !root.has_tag_name((XSD_NAMESPACE, "schema")) {
        return Err(Error::invalid(format!("the root element must be 'schema' of the namespace {XSD_NAMESPACE}")));
    }
    let settings: BTreeMap<_, _> = own_attributes(root).map(|(name, value)| (name, value.trim())).collect();
    let (target, adopted) = settings.get("targetNamespace").map_or((adopted, adopted), |target| (*target, ""));
    let children = Reader { settings, target, adopted, budget }.children(root, true)?;
    Ok(Node { kind: "schema", attributes: [("targetNamespace".to_owned(), target.to_owned())].into(), children })
}

fn own_attributes<'a>(element: roxmltree::Node<'a, 'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
    element.attributes().filter(|own| own.namespace().is_none()).map(|own| (own.name(), own.value()))
}

struct Reader<'a> {
    /// The attributes of `schema`.
    settings: BTreeMap<&'a str, &'a str>,
    target: &'a str,
    adopted: &'a str,
    budget: &'a mut Budget,
}

impl Reader<'_> {
    fn children(&mut self, parent: roxmltree::Node<'_, '_>, is_global: bool) -> Result<Vec<Node>, Error> {
        let mut nodes = Vec::new();
        for element in parent.children().filter(roxmltree::Node::is_element) {
            let Some(kind) = KINDS.split(' ').find(|kind| element.has_tag_name((XSD_NAMESPACE, *kind))) else {
                let name = element.tag_name().name();
                return Err(Error::invalid(format!(
                    "the element '{name}' is not supported; use XSD 1.0 without redefine"
                )));
            };
            if kind != "annotation" {
                self.budget.spend_bytes(NODE_BYTES)?;
                let attributes = self.attributes(element, kind, is_global)?;
                let node = Node { kind, attributes, children: self.children(element, false)? };
                nodes.push(node);
            }
        }
        Ok(nodes)
    }

    fn attributes(
        &mut self,
        element: roxmltree::Node<'_, '_>,
        kind: &str,
        is_global: bool,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut attributes = BTreeMap::new();
        for (name, value) in own_attributes(element) {
            let is_implied = matches!(
                (name, value.trim()),
                ("id", _) | ("minOccurs" | "maxOccurs", "1") | ("use", "optional") | ("nillable" | "abstract", "false")
            );
            if !is_implied {
                attributes.insert(name.to_owned(), expand(element, name, value, self.adopted, self.budget)?);
            }
        }
        let form = attributes.remove("form");
        if let Some(name) = attributes.get_mut("name") {
            let form = form.as_deref().or(self.settings.get(format!("{kind}FormDefault").as_str()).copied());
            let is_qualified = is_global || !matches!(kind, "element" | "attribute") || form == Some("qualified");
            *name = format!("{{{}}}{name}", if is_qualified { self.target } else { "" });
            for (attribute, default) in [("block", "blockDefault"), ("final", "finalDefault")] {
                if let Some(value) = self.settings.get(default) {
                    attributes.entry(attribute.to_owned()).or_insert_with(|| (*value).to_owned());
                }
            }
        }
        if matches!(kind, "any" | "anyAttribute") {
            attributes.insert("targetNamespace".to_owned(), self.target.to_owned());
        }
        self.budget.spend_bytes(attributes.values().map(String::len).sum())?;
        Ok(attributes)
    }
}

/// The value of an attribute with namespaces in place of prefixes.
fn expand(
    element: roxmltree::Node<'_, '_>,
    attribute: &str,
    value: &str,
    adopted: &str,
    budget: &mut Budget,
) -> Result<String, Error> {
    let mut namespace_of = |prefix: Option<&str>| {
        let namespace = match prefix {
            Some("xml") => Some(XML_NAMESPACE),
            Some(_) => element.lookup_namespace_uri(prefix),
            None => element.default_namespace().filter(|namespace| !namespace.is_empty()).or(Some(adopted)),
        };
        budget.spend_bytes(2 * element.namespaces().len() + namespace.map_or(0, str::len)).map(|()| namespace)
    };
    let undeclared = || Error::invalid(format!("a prefix in '{value}' is not declared"));
    let mut text = String::new();
    if NAME_ATTRIBUTES.contains(&attribute) {
        for name in value.split_ascii_whitespace() {
            let (prefix, local) = name.split_once(':').map_or((None, name), |(prefix, local)| (Some(prefix), local));
            // A namespace may contain spaces, but no XML contains NUL.
            let separator = if text.is_empty() { "" } else { "\0" };
            _ = write!(text, "{separator}{{{}}}{local}", namespace_of(prefix)?.ok_or_else(undeclared)?);
        }
    } else if attribute == "xpath" {
        for step in value.replace("child::", "").replace("attribute::", "@").split_inclusive(['/', '|', '@']) {
            match step.trim().split_once(':') {
                Some((prefix, rest)) => {
                    _ = write!(text, "{{{}}}{rest}", namespace_of(Some(prefix))?.ok_or_else(undeclared)?);
                }
                None => text.push_str(step.trim()),
            }
        }
    } else if matches!(attribute, "value" | "default" | "fixed") {
        // The type decides whether this is a string or a qualified name, so both the prefix and its namespace count.
        text.push_str(value);
        if let Some((prefix, _)) = value.split_once(':')
            && let Some(namespace) = namespace_of(Some(prefix))?
        {
            _ = write!(text, "\0{namespace}");
        }
    } else {
        text.push_str(value.trim());
    }
    Ok(text)
}

/// A text that comments, prefixes, spaces between elements and the order of attributes do not change. Annotations count.
pub(super) fn identity(text: &str, budget: &mut Budget) -> Result<String, Error> {
    let mut out = String::new();
    write_identity(&mut out, parse_xml(text, budget)?.root_element(), false, budget)?;
    Ok(out)
}

fn write_identity(
    out: &mut String,
    element: roxmltree::Node<'_, '_>,
    is_annotation: bool,
    budget: &mut Budget,
) -> Result<(), Error> {
    let mut attributes = BTreeMap::new();
    for attribute in element.attributes() {
        let value = match attribute.namespace() {
            None if !is_annotation => expand(element, attribute.name(), attribute.value(), "", budget)?,
            _ => attribute.value().to_owned(),
        };
        let namespace = attribute.namespace().unwrap_or_default();
        budget.spend_bytes(2 * (namespace.len() + value.len()))?;
        attributes.insert((attribute.name(), namespace), value);
    }
    let name = element.tag_name();
    let namespace = name.namespace().filter(|namespace| *namespace != XSD_NAMESPACE);
    budget.spend_bytes(2 * namespace.map_or(0, str::len))?;
    _ = write!(out, "({} {namespace:?} {attributes:?}", name.name());
    for child in element.children() {
        if child.is_element() {
            let is_annotation = is_annotation || child.has_tag_name((XSD_NAMESPACE, "annotation"));
            budget.nested(|budget| write_identity(out, child, is_annotation, budget))?;
        } else if let Some(text) = child.text().map(str::trim).filter(|text| child.is_text() && !text.is_empty()) {
            _ = write!(out, "{text:?}");
        }
    }
    out.push(')');
    Ok(())
}
