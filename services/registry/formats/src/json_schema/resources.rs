// SPDX-License-Identifier: Apache-2.0
//! Finds the target of a `$ref` in a schema and its dependencies. Nothing is fetched.

use std::collections::HashMap;
use std::ptr;

use super::draft::Draft;
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

/// An entry of a hash table that has just grown.
const ENTRY_BYTES: usize = 96;

/// A value in a document.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) json: &'a Json,
    pub(super) draft: Draft,
    /// Indexes of the innermost resource around it, and of the outermost one.
    resource: usize,
    document: usize,
}

/// The dynamic anchors of the resources on the way from the root to a schema: an index of [`Resources::scopes`], or
/// `None` if none of these anchors can replace another one.
pub(super) type Scope = Option<usize>;

type Anchors<'a> = HashMap<&'a str, Place<'a>>;

/// The documents, and the schemas in them that have an `$id`.
#[derive(Default)]
pub(super) struct Resources<'a> {
    /// With their base URIs. The first one is the registered schema.
    all: Vec<(String, Place<'a>)>,
    by_uri: HashMap<String, usize>,
    by_name: HashMap<&'a str, usize>,
    by_address: HashMap<*const Json, usize>,
    anchors: HashMap<(usize, String), Place<'a>>,
    /// By resource. `$recursiveAnchor` has an empty name.
    dynamic_anchors: HashMap<usize, Anchors<'a>>,
    /// How often each name of a dynamic anchor is defined.
    anchor_counts: HashMap<&'a str, usize>,
    /// For each [`Scope`], the outermost dynamic anchor of each name.
    scopes: Vec<Anchors<'a>>,
    /// The scope that results when a resource is entered from another scope.
    entered: HashMap<(Scope, usize), Scope>,
    /// The resource of each draft's meta-schema, once a reference has needed it.
    meta_schemas: HashMap<Draft, usize>,
    /// The members of the objects that pointers have passed.
    members: HashMap<*const Json, HashMap<&'a str, &'a Json>>,
}

impl<'a> Resources<'a> {
    /// Adds the registered schema, without a name, and then each dependency.
    pub(super) fn add(&mut self, name: &'a str, json: &'a Json, budget: &mut Budget) -> Result<Place<'a>, Error> {
        let (base, draft) = self.all.first().map_or(("", Draft::V7), |(uri, root)| (uri, root.draft));
        let draft = json.get("$schema").and_then(Json::as_str).and_then(Draft::from_uri).unwrap_or(draft);
        let (uri, index) = (join(base, name, budget)?, self.all.len());
        let place = Place { json, draft, resource: index, document: index };
        self.by_name.entry(name).or_insert(index);
        self.by_uri.entry(uri.clone()).or_insert(index);
        self.all.push((uri, place));
        self.find_ids(place, budget)?;
        Ok(place)
    }

    /// Returns the index of the resource.
    fn add_meta_schema(&mut self, draft: Draft) -> usize {
        *self.meta_schemas.entry(draft).or_insert_with(|| {
            let index = self.all.len();
            let place = Place { json: draft.meta_schema(), draft: Draft::V7, resource: index, document: index };
            self.all.push((String::new(), place));
            index
        })
    }

    /// Recurses as deeply as the text is nested.
    fn find_ids(&mut self, mut place: Place<'a>, budget: &mut Budget) -> Result<(), Error> {
        let schema = place.json;
        let text = |keyword| schema.get(keyword).and_then(Json::as_str);
        let is_document = ptr::eq(schema, self.all[place.document].1.json);
        let id = text(if place.draft == Draft::V4 { "id" } else { "$id" });
        let id = id.filter(|_| is_document || place.draft >= Draft::V2019 || text("$ref").is_none());
        let (location, fragment) = split_fragment(id.unwrap_or_default());
        if !location.is_empty() {
            let uri = join(&self.all[place.resource].0, location, budget)?;
            if !is_document {
                place.resource = self.all.len();
                self.by_address.insert(schema, place.resource);
                self.all.push((String::new(), place));
            }
            self.by_uri.entry(uri.clone()).or_insert(place.resource);
            self.all[place.resource].0 = uri;
        }
        let anchors = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        for anchor in anchors.into_iter().flatten().filter(|anchor| !anchor.is_empty()) {
            budget.spend_bytes(ENTRY_BYTES + anchor.len())?;
            self.anchors.insert((place.resource, anchor.to_owned()), place);
        }
        if let Some(anchor) = dynamic_anchor(schema) {
            budget.spend_bytes(4 * ENTRY_BYTES)?;
            *self.anchor_counts.entry(anchor).or_default() += 1;
            self.dynamic_anchors.entry(place.resource).or_default().entry(anchor).or_insert(place);
        }
        let mut visit = |json| self.find_ids(Place { json, ..place }, budget);
        for (keyword, value) in schema.as_object().unwrap_or_default() {
            match (keyword.as_str(), value) {
                ("const" | "default" | "enum" | "examples", _) => {}
                (
                    "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties" | "properties",
                    Json::Object(members),
                ) => members.iter().try_for_each(|(_, member)| visit(member))?,
                (_, Json::Array(items)) => items.iter().try_for_each(&mut visit)?,
                (_, Json::Object(_)) => visit(value)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// The place of a value directly below `parent`, or below one of its keywords.
    pub(super) fn child(&self, parent: Place<'a>, json: &'a Json) -> Place<'a> {
        Place {
            json,
            resource: self.by_address.get(&ptr::from_ref(json)).copied().unwrap_or(parent.resource),
            ..parent
        }
    }

    /// The target of a `$ref`. A part of a meta-schema stands for any value.
    pub(super) fn resolve(
        &mut self,
        from: Place<'a>,
        reference: &str,
        budget: &mut Budget,
    ) -> Result<Place<'a>, Error> {
        let missing = || Error::invalid(format!("$ref {reference} is neither in the schema nor in its references"));
        budget.spend_bytes(4 * reference.len())?;
        let (location, fragment) = split_fragment(reference);
        let candidates = if location.is_empty() {
            // Generators give each property an `$id`, and still mean the definitions of the document.
            [from.resource, from.document]
        } else {
            let uri = join(&self.all[from.resource].0, location, budget)?;
            if let Some(resource) = self.by_name.get(location).or(self.by_uri.get(&uri)) {
                [*resource; 2]
            } else {
                let draft = Draft::from_uri(&uri).ok_or_else(missing)?;
                if !fragment.is_empty() {
                    return Ok(Place { json: &Json::Bool(true), ..from });
                }
                [self.add_meta_schema(draft); 2]
            }
        };
        let fragment = decode_percents(fragment);
        // Confluent's registry also looks for `$defs` in `definitions`.
        let older = fragment.strip_prefix("/$defs/").map(|rest| format!("/definitions/{rest}"));
        for resource in candidates {
            for fragment in [&fragment].into_iter().chain(&older) {
                if let Some(found) = self.find(resource, fragment, budget)? {
                    return Ok(found);
                }
            }
        }
        Err(missing())
    }

    /// The scope of the schema at `place`, when it is reached from a schema with the scope `outer`.
    pub(super) fn enter(&mut self, outer: Scope, place: Place<'a>, budget: &mut Budget) -> Result<Scope, Error> {
        let Some(own) = self.dynamic_anchors.get(&place.resource) else { return Ok(outer) };
        if let Some(known) = self.entered.get(&(outer, place.resource)) {
            return Ok(*known);
        }
        let inherited = outer.map_or_default(|index| self.scopes[index].clone());
        budget.spend_bytes(own.keys().chain(inherited.keys()).map(|name| 2 * ENTRY_BYTES + name.len()).sum())?;
        let mut inner = outer;
        // An anchor with a unique name replaces no other anchor. Scopes for such anchors would multiply the nodes by
        // the number of orders in which the resources can be entered.
        if own.keys().any(|name| self.anchor_counts[name] > 1 && !inherited.contains_key(name)) {
            let mut anchors = own.clone();
            anchors.extend(inherited);
            inner = Some(self.scopes.len());
            self.scopes.push(anchors);
        }
        self.entered.insert((outer, place.resource), inner);
        Ok(inner)
    }

    /// The target of a `$dynamicRef` or `$recursiveRef`. If the reference names a dynamic anchor, the outermost anchor
    /// of that name in `scope` replaces it.
    pub(super) fn resolve_dynamic(
        &mut self,
        from: Place<'a>,
        scope: Scope,
        reference: &str,
        budget: &mut Budget,
    ) -> Result<Place<'a>, Error> {
        let target = self.resolve(from, reference, budget)?;
        budget.spend(target.json.as_object().unwrap_or_default().len())?;
        let anchor = dynamic_anchor(target.json).filter(|anchor| *anchor == split_fragment(reference).1);
        Ok(anchor.and_then(|anchor| self.scopes[scope?].get(anchor).copied()).unwrap_or(target))
    }

    /// Follows a JSON pointer (RFC 6901), or finds an anchor.
    fn find(&mut self, resource: usize, fragment: &str, budget: &mut Budget) -> Result<Option<Place<'a>>, Error> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Ok(self.anchors.get(&(resource, fragment.to_owned())).copied());
        }
        let mut place = self.all[resource].1;
        for token in fragment.split('/').skip(1) {
            let next = match place.json {
                Json::Array(items) => token.parse().ok().and_then(|index: usize| items.get(index)),
                Json::Object(members) => {
                    let index = self.members.entry(place.json).or_default();
                    if index.is_empty() {
                        budget.spend_bytes((2 + members.len()) * ENTRY_BYTES)?;
                        index.extend(members.iter().map(|(name, member)| (name.as_str(), member)));
                    }
                    index.get(token.replace("~1", "/").replace("~0", "~").as_str()).copied()
                }
                _ => None,
            };
            let Some(next) = next else { return Ok(None) };
            place = self.child(place, next);
        }
        Ok(Some(place))
    }
}

fn dynamic_anchor(schema: &Json) -> Option<&str> {
    let is_recursive = schema.get("$recursiveAnchor") == Some(&Json::Bool(true));
    schema.get("$dynamicAnchor").and_then(Json::as_str).or(is_recursive.then_some(""))
}

fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

fn decode_percents(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let byte = piece.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(piece.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Resolves a URI against a base (RFC 3986, section 5.2), and drops its fragment.
fn join(base: &str, uri: &str, budget: &mut Budget) -> Result<String, Error> {
    budget.spend_bytes(2 * ENTRY_BYTES + 4 * (base.len() + uri.len()))?;
    let (uri, _) = split_fragment(uri);
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return Ok(uri.to_owned());
    }
    let path_at = match base.split_once("://") {
        Some((scheme, _)) if uri.starts_with("//") => return Ok(format!("{scheme}:{uri}")),
        Some((scheme, rest)) => scheme.len() + 3 + rest.find('/').unwrap_or(rest.len()),
        None => 0,
    };
    let (origin, path) = base.split_at(path_at);
    let folder = path.rsplit_once('/').filter(|_| !uri.starts_with('/')).map_or("", |(folder, _)| folder);
    let mut path = folder.to_owned();
    for segment in uri.split('/') {
        match segment {
            "" | "." => {}
            ".." => path.truncate(path.rfind('/').unwrap_or(0)),
            _ => path.extend(["/", segment]),
        }
    }
    Ok(format!("{origin}{path}{}", if uri.ends_with('/') { "/" } else { "" }))
}
