// SPDX-License-Identifier: Apache-2.0
//! The commands of the README and of the tutorial for a laptop. `e2e` runs the tutorial for Kubernetes.
use anyhow::Result;
use odradek_harness::documented::read_steps;
use odradek_harness::{TIMEOUT, eventually};

use crate::terminal::{PROGRAMS, Terminal};

/// Other targets than `run` only have to exist.
const MAKE: &str = r#"make() { grep -q "^$1:" "$CHECKOUT/Makefile"; }"#;

fn follow(page: &str) -> Result<()> {
    let mut terminal = Terminal::open()?;
    for step in read_steps(page)? {
        if let Some(arguments) = step.commands.strip_prefix("make run") {
            terminal.serve(&format!("ARGS= {arguments}exec ~/{PROGRAMS}/odradek dev $ARGS"))?;
        } else if step.output.is_empty() {
            terminal.run(&format!("{MAKE}\n{}", step.commands))?;
        } else {
            // Commands with a shown output only read. A reader is slower than this test, so groups and replicas have settled.
            eventually(TIMEOUT, || step.check_output(&terminal.run(&step.commands)?))?;
        }
    }
    Ok(())
}

#[test]
fn the_commands_of_the_readme_run() -> Result<()> {
    follow("README.md")
}

#[test]
fn the_tutorial_for_a_laptop_runs() -> Result<()> {
    follow("docs/tutorials/laptop.md")
}
