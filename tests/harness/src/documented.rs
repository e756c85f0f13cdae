// SPDX-License-Identifier: Apache-2.0
//! Finds the commands that people copy: the code blocks of a page, and the examples of `odradek --help`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};

/// The commands whose examples need an operator. `make e2e` runs their examples, and `make test-all` all others.
pub const KUBERNETES_COMMANDS: [&str; 6] = ["status", "restart", "rebalance", "pause", "resume", "client-files"];

/// A `console` block of a page.
#[derive(Debug)]
pub struct Step {
    /// The heading of the second level above the block.
    pub heading: String,
    pub commands: String,
    /// The `text` block directly after the commands, or empty. `…` stands for text that varies.
    pub output: String,
}

impl Step {
    /// Fails unless each line that the page shows was printed. The order of lines and the width of columns may differ.
    pub fn check_output(&self, printed: &str) -> Result<()> {
        let normalise = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        for shown in self.output.lines().map(normalise) {
            let matches = |line: String| shown.split('…').all(|part| line.contains(part));
            ensure!(
                printed.lines().map(normalise).any(matches),
                "{}did not print {shown:?}:\n{printed}",
                self.commands
            );
        }
        Ok(())
    }
}

/// Reads the steps of a page, by its path in the checkout.
pub fn read_steps(page: &str) -> Result<Vec<Step>> {
    let text = std::fs::read_to_string(crate::checkout().join(page)).with_context(|| format!("reading {page}"))?;
    let steps = parse_steps(&text);
    ensure!(!steps.is_empty(), "{page} has no commands");
    Ok(steps)
}

/// Reads the steps below a heading. Their number is checked, so that a new block cannot stay untested.
pub fn read_section<const N: usize>(page: &str, heading: &str) -> Result<[Step; N]> {
    let mut steps = read_steps(page)?;
    steps.retain(|step| step.heading == heading);
    <[Step; N]>::try_from(steps).map_err(|steps| anyhow!("{heading:?} has {} blocks instead of {N}", steps.len()))
}

fn parse_steps(page: &str) -> Vec<Step> {
    // Prose and code blocks alternate.
    let parts: Vec<&str> = page.split("```").collect();
    let mut steps: Vec<Step> = Vec::new();
    let mut heading = "";
    for pair in parts.as_chunks::<2>().0 {
        let (prose, block) = (pair[0], pair[1]);
        heading = prose.lines().rev().find_map(|line| line.strip_prefix("## ")).unwrap_or(heading);
        if let Some(commands) = block.strip_prefix("console\n") {
            steps.push(Step { heading: heading.to_owned(), commands: commands.to_owned(), output: String::new() });
        } else if let ("", Some(output), Some(step)) = (prose.trim(), block.strip_prefix("text\n"), steps.last_mut()) {
            step.output.push_str(output);
        }
    }
    steps
}

/// The help of a command and of all commands below it.
pub fn help_pages(program: &Path, command: &[&str]) -> Result<Vec<String>> {
    let output = Command::new(program).args(command).arg("--help").output()?;
    ensure!(output.status.success(), "{command:?} has no help");
    let page = String::from_utf8(output.stdout)?;
    let lists = page.split("\n\n").filter(|part| command.is_empty() || part.starts_with("Commands:"));
    let names = lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut pages = vec![page.clone()];
    for name in names.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help") {
        pages.extend(help_pages(program, &[command, &[name]].concat())?);
    }
    Ok(pages)
}

/// The examples in [`help_pages`], in their order and each once.
pub fn help_examples(program: &Path, command: &[&str]) -> Result<Vec<String>> {
    let mut examples: Vec<String> = Vec::new();
    for page in help_pages(program, command)? {
        let page = page.replace("\\\n", "");
        let section = page.lines().skip_while(|line| !line.starts_with("Example")).skip(1);
        for line in section.take_while(|line| line.is_empty() || line.starts_with(' ')).map(str::trim) {
            let is_caption = !line.starts_with(char::is_lowercase) || line.ends_with(':');
            if !is_caption && !examples.iter().any(|example| example == line) {
                examples.push(line.to_owned());
            }
        }
    }
    ensure!(!examples.is_empty(), "{command:?} has no examples");
    Ok(examples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_have_their_heading_and_output() {
        let page = "## A\n```console\none\n```\n\n```text\nlag … s\n```\n## B\n```yaml\nx\n```\n```console\ntwo\n```\n";
        let steps = parse_steps(page);
        let found: Vec<_> = steps.iter().map(|step| (&*step.heading, &*step.commands)).collect();
        assert_eq!(found, [("A", "one\n"), ("B", "two\n")]);
        assert!(steps[0].check_output("other\nlag   12 s\n").is_ok());
        assert!(steps[0].check_output("lag 12 min\n").is_err());
    }
}
