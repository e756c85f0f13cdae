// SPDX-License-Identifier: Apache-2.0
//! Text for a terminal or a file: colours, line breaks and columns. Does no I/O.
use std::fmt::Write as _;

use jiff::Timestamp;

use crate::output::{count, duration};

/// Messages have at least this width; narrower terminals break the lines.
const MIN_MESSAGE_WIDTH: usize = 20;

/// No colour and no weight.
pub(super) const PLAIN: &str = "";
/// The code of ECMA-48 for bold text.
pub(super) const BOLD: &str = "1";

/// What the output can show.
#[derive(Clone, Copy, Debug)]
pub(super) struct Format {
    pub(super) colours: bool,
    /// Columns of the terminal. Without a terminal, each message stays on one line, where `grep` finds all of it.
    pub(super) width: Option<usize>,
}

/// The state of something, for its colour and mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Good,
    /// It changes, or waits for something.
    Pending,
    Bad,
}

impl Health {
    /// The code of ECMA-48 for its colour.
    pub(super) fn colour(self) -> &'static str {
        match self {
            Self::Good => "32",
            Self::Pending => "33",
            Self::Bad => "31",
        }
    }

    pub(super) fn mark(self) -> &'static str {
        match self {
            Self::Good => "●",
            Self::Pending => "◐",
            Self::Bad => "✗",
        }
    }
}

/// The text written so far.
pub(super) struct Page {
    format: Format,
    now: Timestamp,
    text: String,
    /// Messages in the text. Several conditions can have the same one.
    messages: Vec<String>,
}

impl Page {
    pub(super) fn new(now: Timestamp, format: Format) -> Self {
        Self { format, now, text: String::new(), messages: Vec::new() }
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }

    /// Whether lines can have this number of characters.
    pub(super) fn has_room(&self, columns: usize) -> bool {
        self.format.width.is_none_or(|width| width >= columns)
    }

    /// Writes text. Control characters become spaces: messages of containers must not control the terminal.
    pub(super) fn put(&mut self, style: &str, text: &str) {
        let is_styled = self.format.colours && !style.is_empty() && !text.is_empty();
        if is_styled {
            let _ = write!(self.text, "\x1b[{style}m");
        }
        self.text
            .extend(text.chars().map(|character| if odradek_admin::is_invisible(character) { ' ' } else { character }));
        if is_styled {
            self.text.push_str("\x1b[0m");
        }
    }

    pub(super) fn end_line(&mut self) {
        self.text.push('\n');
    }

    /// Ends the line with this text. The line has reached this column; further lines begin there.
    pub(super) fn wrapped(&mut self, style: &str, column: usize, text: &str) {
        let width = self.format.width.map_or(usize::MAX, |width| width.saturating_sub(column).max(MIN_MESSAGE_WIDTH));
        for (index, line) in wrap(text, width).iter().enumerate() {
            if index > 0 {
                self.end_line();
                self.put(PLAIN, &" ".repeat(column));
            }
            self.put(style, line);
        }
        self.end_line();
    }

    /// Writes a text from this column on.
    pub(super) fn line(&mut self, column: usize, text: &str) {
        self.put(PLAIN, &" ".repeat(column));
        self.wrapped(PLAIN, column, text);
    }

    /// Writes a message from this column on, unless the text has it already.
    pub(super) fn message(&mut self, column: usize, message: &str) {
        if !message.trim().is_empty() && !self.messages.iter().any(|known| known == message) {
            self.line(column, message);
            self.remember(message);
        }
    }

    /// Does not write this message again: it is a part of another text.
    pub(super) fn remember(&mut self, message: &str) {
        self.messages.push(message.to_owned());
    }

    /// Writes cells as columns of these widths, without spaces at the end of the line. Columns without a width are left
    /// out.
    pub(super) fn columns<const N: usize>(&mut self, cells: &[String; N], widths: [usize; N], styles: [&str; N]) {
        let end = cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
        for column in (0..end).filter(|column| widths[*column] > 0) {
            let cell = &cells[column];
            self.put(PLAIN, "  ");
            self.put(styles[column], cell);
            if column + 1 < end {
                self.put(PLAIN, &" ".repeat(widths[column].saturating_sub(cell.chars().count())));
            }
        }
        self.end_line();
    }

    /// Time since this one, which is in RFC 3339.
    pub(super) fn age(&self, since: Option<&str>) -> Option<String> {
        let since: Timestamp = since?.parse().ok()?;
        Some(duration(self.now.as_second() - since.as_second()))
    }

    /// The same in parentheses, to end a line with.
    pub(super) fn age_suffix(&self, since: Option<&str>) -> String {
        self.age(since).map_or_default(|age| format!(" ({age})"))
    }
}

/// Breaks a text into lines, at spaces if possible.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let (mut lines, mut line, mut length) = (Vec::new(), String::new(), 0);
    for word in text.split_whitespace() {
        if length > 0 && length + 1 + word.chars().count() > width {
            lines.push(std::mem::take(&mut line));
            length = 0;
        }
        if length > 0 {
            line.push(' ');
            length += 1;
        }
        for character in word.chars() {
            if length == width {
                lines.push(std::mem::take(&mut line));
                length = 0;
            }
            line.push(character);
            length += 1;
        }
    }
    lines.push(line);
    lines
}

/// Like [`count`], for numbers of the resource.
pub(super) fn number(number: i64, noun: &str) -> String {
    count(usize::try_from(number).unwrap_or(0), noun)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_at_spaces_and_long_words_anywhere() {
        assert_eq!(wrap("one two  three\nfour", 9), ["one two", "three", "four"]);
        assert_eq!(wrap("a registry.example/image", 10), ["a", "registry.e", "xample/ima", "ge"]);
        assert_eq!(wrap("on one line", usize::MAX), ["on one line"]);
    }

    #[test]
    fn text_of_a_container_cannot_control_the_terminal() {
        let mut page = Page::new(Timestamp::UNIX_EPOCH, Format { colours: true, width: None });
        page.message(0, "crashed\x1b[2J\x07 at once\r\nagain");
        assert_eq!(page.into_text(), "crashed [2J  at once again\n");
    }
}
