// SPDX-License-Identifier: Apache-2.0
//! The terminal of the standard output: its size, whether it shows colours, and text that is replaced in place.
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _};

use super::page::Format;

/// Number of characters that a terminal shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(super) columns: usize,
    pub(crate) rows: usize,
}

/// The size if the standard output is a terminal that can move its cursor.
pub(crate) fn size() -> Option<Size> {
    let out = io::stdout();
    if !out.is_terminal() || std::env::var_os("TERM").is_some_and(|term| term == "dumb") {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(&out).ok();
    // Serial consoles have no size. 80 by 24 is that of the terminals that others imitate.
    let or = |value: Option<u16>, default| value.filter(|value| *value > 0).map_or(default, usize::from);
    Some(Size { columns: or(size.map(|size| size.ws_col), 80), rows: or(size.map(|size| size.ws_row), 24) })
}

/// What the standard output can show. Users can refuse colours (<https://no-color.org>).
pub(super) fn format() -> Format {
    let width = size().map(|size| size.columns);
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    Format { colours: width.is_some() && !refused, width }
}

/// Text on a terminal that is replaced by later text.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    /// Lines above the cursor that belong to the text.
    lines: usize,
}

impl Frame {
    /// Returns what to write to a terminal with this number of rows. Lines that it has no room for are left out: the
    /// cursor cannot return to lines above the first row.
    pub(crate) fn replace(&mut self, text: &str, rows: usize) -> String {
        // The cursor is in the row below the text. Without line wrapping, each line takes one row.
        let mut written = String::from("\x1b[?7l\r");
        if self.lines > 0 {
            let _ = write!(written, "\x1b[{}A", self.lines);
        }
        let (total, room) = (text.lines().count(), rows.saturating_sub(1));
        let shown = if total > room { room.saturating_sub(1) } else { total };
        for line in text.lines().take(shown) {
            let _ = writeln!(written, "{line}\x1b[K");
        }
        self.lines = shown;
        if shown < total {
            let _ = writeln!(written, "({} more lines need a higher terminal)\x1b[K", total - shown);
            self.lines += 1;
        }
        written.push_str("\x1b[J\x1b[?7h");
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_replaces_the_previous_one_and_fits_the_terminal() {
        let mut frame = Frame::default();
        let (begin, end) = ("\x1b[?7l\r", "\x1b[J\x1b[?7h");
        assert_eq!(frame.replace("a\nb\nc\n", 4), format!("{begin}a\x1b[K\nb\x1b[K\nc\x1b[K\n{end}"));
        assert_eq!(frame.replace("d\n", 4), format!("{begin}\x1b[3Ad\x1b[K\n{end}"));
        let long = frame.replace("a\nb\nc\nd\n", 4);
        assert_eq!(long, format!("{begin}\x1b[1Aa\x1b[K\nb\x1b[K\n(2 more lines need a higher terminal)\x1b[K\n{end}"));
        assert!(frame.replace("e\n", 4).contains("\x1b[3Ae"));
    }
}
