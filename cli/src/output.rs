// SPDX-License-Identifier: Apache-2.0
//! Output of all commands: tables, JSON, and the end of a pipe.
use std::fmt::Write as _;
use std::io::{self, Write};
use std::os::fd::AsFd as _;

use anyhow::bail;
use clap::ValueEnum;
pub(crate) use odradek_admin::format_bytes as size;
use serde::Serialize;
use thiserror::Error;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::plugin;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Text,
    Json,
}

/// The program that reads our output has closed the pipe, as `head` does. Ends a command without an error.
#[derive(Debug, Error)]
#[error("the output is closed")]
pub(crate) struct ClosedOutput;

/// A wrong use of a command that is only found while it runs. Has the exit code of wrong arguments.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);

/// Returns [`ClosedOutput`] for a closed pipe.
pub(crate) fn check_output(written: io::Result<()>) -> anyhow::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ClosedOutput.into()),
        written => Ok(written?),
    }
}

/// Writes text to the standard output.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    check_output(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Writes a value as one line of JSON.
pub(crate) fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    print(&(serde_json::to_string(value)? + "\n"))
}

/// Waits until the reader of the standard output has closed the pipe. Never returns for files and terminals.
pub(crate) async fn closed() {
    // Files and terminals cannot be watched like a pipe, or never close. The mode of the descriptor stays as it is.
    if let Ok(out) = io::stdout().as_fd().try_clone_to_owned()
        && let Ok(pipe) = Sender::from_owned_fd_unchecked(out)
        && pipe.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

/// Formats rows as a table with a header.
pub(crate) fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut cells = vec![header.map(str::to_owned)];
    cells.extend(rows);
    let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    let mut text = String::new();
    for row in &cells {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(widths) {
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// The noun with its number: `1 record`, `2 records`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A duration in one unit, like the ages of `kubectl get`.
pub(crate) fn duration(seconds: i64) -> String {
    match seconds.max(0) {
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// The value, or `-` if there is none.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The values with commas between them, or `-` if there is none.
pub(crate) fn joined(values: impl IntoIterator<Item = impl ToString>) -> String {
    or_dash(values.into_iter().map(|value| value.to_string()).reduce(|text, next| text + "," + &next))
}

/// A name that a client has chosen, without characters that control the terminal.
pub(crate) fn escaped(name: &str) -> String {
    let escape = |character: char| {
        if character.is_control() { character.escape_default().to_string() } else { character.to_string() }
    };
    name.chars().map(escape).collect()
}

/// Prints a result as JSON, or the text that `text` makes of it.
pub(crate) fn print_result<T: Serialize>(
    output: Output,
    result: &T,
    text: impl FnOnce(&T) -> String,
) -> anyhow::Result<()> {
    match output {
        Output::Json => print_json(result),
        Output::Text => print(&text(result)),
    }
}

/// The end of a text: what the result lacks, and why.
pub(crate) fn notes(missing: &[String]) -> String {
    if missing.is_empty() { String::new() } else { format!("\n{}\n", missing.join("\n")) }
}

/// Writes a line to the standard error, such as a warning or progress. A closed standard error does not end a command.
pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", plugin::adapt(escaped(line)));
}

/// Asks for a confirmation on the terminal, unless the user gave `--yes`.
pub(crate) fn confirm(question: &str, yes: bool) -> anyhow::Result<()> {
    if yes {
        return Ok(());
    }
    if !io::IsTerminal::is_terminal(&io::stdin()) {
        return Err(UsageError(format!("{question} Confirm with --yes")).into());
    }
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if !matches!(answer.trim(), "y" | "Y" | "yes") {
        bail!("not confirmed, nothing was changed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_a_readable_unit() {
        let durations = [-5, 119, 120, 7199, 7200, 172_799, 172_800].map(duration);
        assert_eq!(durations, ["0s", "119s", "2m", "119m", "2h", "47h", "2d"]);
        let sizes = [1023, 1536, 12 << 20, 5 << 40].map(size);
        assert_eq!(sizes, ["1023 B", "1.5 KiB", "12 MiB", "5.0 TiB"]);
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        assert_eq!(escaped("größe\u{1b}[2J\n"), r"größe\u{1b}[2J\n");
    }

    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let text = table(
            ["ID", "RACK", "STATE"],
            [["0", "zone-a", "running"], ["1", "-", ""]].map(|row| row.map(str::to_owned)),
        );
        assert_eq!(text, "ID  RACK    STATE\n0   zone-a  running\n1   -\n");
    }
}
