// SPDX-License-Identifier: Apache-2.0
//! HTML tables, and the pagination of long tables.
use std::ops::Range;

use maud::{Html, ToHtml, html};

use crate::{format, urls};

/// A column of a [`Table`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Column<'a> {
    label: &'a str,
    class: Option<&'static str>,
    is_sortable: bool,
}

impl<'a> Column<'a> {
    /// Text that breaks between words, such as a state.
    pub(crate) fn text(label: &'a str) -> Self {
        Self { label, class: None, is_sortable: true }
    }

    /// Names, values and sentences of any length. They break anywhere, and have a line of their own on a narrow screen.
    /// The first column is always like this.
    pub(crate) fn long(label: &'a str) -> Self {
        Self { class: Some("long"), ..Self::text(label) }
    }

    /// Aligned at the right, and never broken. `sort.js` understands the numbers, sizes and durations of `format`.
    pub(crate) fn number(label: &'a str) -> Self {
        Self { class: Some("number"), ..Self::text(label) }
    }

    /// For a column without a useful order, such as one with buttons.
    pub(crate) fn unsorted(self) -> Self {
        Self { is_sortable: false, ..self }
    }
}

/// The header of a column by which the server sorts.
#[derive(Debug)]
pub(crate) struct SortLink {
    /// The label of the column.
    pub(crate) label: &'static str,
    pub(crate) url: String,
    /// `ascending` or `descending`, if the list is sorted by this column.
    pub(crate) direction: Option<&'static str>,
}

/// A table. On a narrow screen each row becomes a block, in which the cells have their labels. The keys `j` and `k`
/// move between the first links of the rows. `sort.js` sorts the rows, unless the table has [`Self::sort_links`].
#[derive(Debug)]
pub(crate) struct Table<'a> {
    caption: &'a str,
    columns: Vec<Column<'a>>,
    rows: Vec<Html>,
    sort_links: Vec<SortLink>,
    is_partial: bool,
}

impl<'a> Table<'a> {
    /// The caption is only for screen readers.
    pub(crate) fn new(caption: &'a str, columns: impl IntoIterator<Item = Column<'a>>) -> Self {
        Self {
            caption,
            columns: columns.into_iter().collect(),
            rows: Vec::new(),
            sort_links: Vec::new(),
            is_partial: false,
        }
    }

    /// Turns headers into links, for a list that the server sorts.
    pub(crate) fn sort_links(self, sort_links: Vec<SortLink>) -> Self {
        Self { sort_links, ..self }
    }

    /// Says whether the table leaves rows out, so that sorting can warn about it. [`Paging::links`] beside the table has
    /// the same effect.
    pub(crate) fn partial(self, is_partial: bool) -> Self {
        Self { is_partial, ..self }
    }

    fn header(&self, column: Column<'_>) -> Html {
        let link = self.sort_links.iter().find(|link| link.label == column.label);
        html! {
            th scope="col" class=[column.class] aria-sort=[link.and_then(|link| link.direction)]
                data-unsorted[!column.is_sortable] {
                @if let Some(link) = link { a href=(link.url) { (column.label) } } @else { (column.label) }
            }
        }
    }

    /// Adds a row with one cell for each column. The first cell names the row.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = Html>) {
        self.rows.push(html! {
            tr {
                @for (index, (column, cell)) in self.columns.iter().zip(cells).enumerate() {
                    @if index == 0 {
                        th scope="row" class=[column.class] data-label=(column.label) { (cell) }
                    } @else {
                        td class=[column.class] data-label=(column.label) { (cell) }
                    }
                }
            }
        });
    }

    /// Adds rows, see [`Self::row`].
    pub(crate) fn rows<R: IntoIterator<Item = Html>>(mut self, rows: impl IntoIterator<Item = R>) -> Self {
        for row in rows {
            self.row(row);
        }
        self
    }
}

impl ToHtml for Table<'_> {
    fn append_html_to(&self, output: &mut maud::Output) {
        output.push(html! {
            table.table data-sortable[self.sort_links.is_empty()] data-partial[self.is_partial] {
                caption.unseen { (self.caption) }
                thead { tr { @for column in &self.columns { (self.header(*column)) } } }
                tbody { @for row in &self.rows { (row) } }
            }
        });
    }
}

/// One page of a list. The parameter `page` of the URL counts from 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Paging {
    page: usize,
    size: usize,
    total: usize,
}

impl Paging {
    /// A page after the end is the last one. `size` is at least 1.
    pub(crate) fn new(page: Option<usize>, size: usize, total: usize) -> Self {
        Self { page: page.unwrap_or(1).min(total.div_ceil(size)).max(1), size, total }
    }

    /// The indexes of the entries on this page.
    pub(crate) fn range(self) -> Range<usize> {
        (self.page - 1) * self.size..(self.page * self.size).min(self.total)
    }

    /// `1–50 of 1,204 topics`, and links to the pages beside it. `url` is that of the list without `page`.
    pub(crate) fn links(self, url: &str, noun: &str) -> Html {
        let Range { start, end } = self.range();
        let page = |page: usize| urls::with_query(url, &[("page", &page.to_string())]);
        html! {
            div.paging data-partial[self.total > self.size] {
                span data-summary {
                    @if self.total > self.size { (format::number(start + 1)) "–" (format::number(end)) " of " }
                    (format::count(self.total, noun))
                }
                @if start > 0 { a.button rel="prev" href=(page(self.page - 1)) { "Previous" } }
                @if end < self.total { a.button rel="next" href=(page(self.page + 1)) { "Next" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_number_gives_a_range_inside_the_list() {
        let range = |page, total| Paging::new(page, 50, total).range();
        assert_eq!([range(None, 0), range(Some(0), 7), range(Some(2), 120)], [0..0, 0..7, 50..100]);
        assert_eq!([range(Some(usize::MAX), 120), range(Some(3), 100)], [100..120, 50..100]);
    }
}
