// SPDX-License-Identifier: Apache-2.0
//! Sorts a long list before it is divided into pages. The order is part of the URL, so it needs no script.
//!
//! `assets/sort.js` sorts the rows of all other tables in the browser.
use std::cmp::Ordering;

use maud::{Html, ToHtml as _};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::html::{Field, SortLink};
use crate::problem::Problem;
use crate::urls;

/// The order that a request asks for.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Order {
    /// The column to sort by, as in the URL of the list's page. Texts ascend, numbers descend, and unknown values come
    /// last. The error for an unknown column lists the choices.
    sort: String,
    /// Reverses the order. Unknown values still come last.
    reverse: bool,
}

/// A column by which a list of `T` can be sorted. The first one of a list is its default.
pub(crate) struct Criterion<T> {
    parameter: &'static str,
    /// The label of the column in the table.
    label: &'static str,
    key: Key<T>,
}

enum Key<T> {
    Text(fn(&T) -> Option<&str>),
    Number(fn(&T) -> Option<f64>),
}

impl<T> Criterion<T> {
    pub(crate) const fn text(parameter: &'static str, label: &'static str, key: fn(&T) -> Option<&str>) -> Self {
        Self { parameter, label, key: Key::Text(key) }
    }

    pub(crate) const fn number(parameter: &'static str, label: &'static str, key: fn(&T) -> Option<f64>) -> Self {
        Self { parameter, label, key: Key::Number(key) }
    }
}

impl Order {
    /// Whether this is the order of the first criterion.
    pub(crate) fn is_default<T>(&self, criteria: &[Criterion<T>]) -> bool {
        !self.reverse && self.parameter(criteria) == criteria[0].parameter
    }

    fn parameter<T>(&self, criteria: &[Criterion<T>]) -> &str {
        if self.sort.is_empty() { criteria[0].parameter } else { &self.sort }
    }

    fn is_ascending<T>(&self, criterion: &Criterion<T>) -> bool {
        matches!(criterion.key, Key::Text(_)) != self.reverse
    }

    /// Sorts the entries. Equal ones keep their order.
    pub(crate) fn apply<T>(&self, criteria: &[Criterion<T>], entries: &mut [T]) -> Result<(), Problem> {
        let Some(criterion) = criteria.iter().find(|known| known.parameter == self.parameter(criteria)) else {
            let choices: Vec<_> = criteria.iter().map(|known| known.parameter).collect();
            return Err(Problem::bad_request(format!("`sort` must be one of {}", choices.join(", "))));
        };
        let is_ascending = self.is_ascending(criterion);
        entries.sort_by(|one, other| match criterion.key {
            Key::Text(key) => compare(key(one), key(other), is_ascending, Ord::cmp),
            Key::Number(key) => compare(key(one), key(other), is_ascending, f64::total_cmp),
        });
        Ok(())
    }

    /// The URL of a list in this order.
    pub(crate) fn url(&self, list_url: &str) -> String {
        urls::with_query(list_url, &[("sort", &self.sort), ("reverse", if self.reverse { "true" } else { "" })])
    }

    /// The links for the headers of the table. The link of the current column reverses the order.
    pub(crate) fn links<T>(&self, criteria: &[Criterion<T>], list_url: &str) -> Vec<SortLink> {
        let link = |criterion: &Criterion<T>| {
            let is_current = criterion.parameter == self.parameter(criteria);
            let next = Self { sort: criterion.parameter.to_owned(), reverse: is_current && !self.reverse };
            let direction = if self.is_ascending(criterion) { "ascending" } else { "descending" };
            SortLink { label: criterion.label, url: next.url(list_url), direction: is_current.then_some(direction) }
        };
        criteria.iter().map(link).collect()
    }

    /// The choice of the column for a search form, since a narrow screen shows no headers.
    pub(crate) fn field<T>(&self, criteria: &[Criterion<T>]) -> Html {
        let choices: Vec<_> = criteria.iter().map(|criterion| (criterion.parameter, criterion.label)).collect();
        Field::select("sort", "Sort by", self.parameter(criteria), &choices).to_html()
    }
}

fn compare<V>(one: Option<V>, other: Option<V>, is_ascending: bool, order: fn(&V, &V) -> Ordering) -> Ordering {
    match (one, other) {
        (Some(one), Some(other)) if is_ascending => order(&one, &other),
        (Some(one), Some(other)) => order(&other, &one),
        (one, other) => one.is_none().cmp(&other.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Entry = (&'static str, Option<f64>);

    const CRITERIA: [Criterion<Entry>; 2] =
        [Criterion::text("name", "Name", |entry| Some(entry.0)), Criterion::number("size", "Size", |entry| entry.1)];

    fn order(sort: &str, reverse: bool) -> Order {
        Order { sort: sort.to_owned(), reverse }
    }

    #[test]
    fn unknown_values_come_last_and_equal_ones_keep_their_order_in_both_directions() {
        let sorted = |order: Order| {
            let mut entries = [("a", None), ("b", Some(9.0)), ("c", Some(10.0)), ("d", Some(9.0))];
            order.apply(&CRITERIA, &mut entries).map(|()| entries.map(|entry| entry.0).concat())
        };
        assert_eq!([false, true].map(|reverse| sorted(order("", reverse)).unwrap()), ["abcd", "dcba"]);
        assert_eq!([false, true].map(|reverse| sorted(order("size", reverse)).unwrap()), ["cbda", "bdca"]);
        assert_eq!(sorted(order("weight", false)).unwrap_err().detail, "`sort` must be one of name, size");
    }

    #[test]
    fn the_link_of_the_current_column_reverses_the_order() {
        let links = |order: Order| {
            let links = order.links(&CRITERIA, "/list?q=a").into_iter();
            links.map(|link| format!("{} {}", link.url, link.direction.unwrap_or("none"))).collect::<Vec<_>>()
        };
        assert_eq!(links(order("", false)), ["/list?q=a&sort=name&reverse=true ascending", "/list?q=a&sort=size none"]);
        assert_eq!(links(order("size", true)), ["/list?q=a&sort=name none", "/list?q=a&sort=size ascending"]);
    }
}
