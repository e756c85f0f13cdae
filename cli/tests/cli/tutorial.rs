// SPDX-License-Identifier: Apache-2.0
//! The commands of the README, the tutorial for a laptop and the guides to HTTP, queues, schemas and tiered storage.
//! `e2e` runs the tutorial for Kubernetes.
use anyhow::{Context as _, Result, ensure};
use odradek_harness::documented::read_steps;
use odradek_harness::{DevBuilder, TIMEOUT, checkout, eventually, jars};

use crate::process::{BINARY, Dev};
use crate::terminal::{PROGRAMS, Terminal};

/// Other targets than `run` only have to exist.
const MAKE: &str = r#"make() { grep -q "^$1:" "$CHECKOUT/Makefile"; }"#;

/// Fails for the status of an error, and leaves an event stream after its first record.
const CURL: &str = r#"curl() {
  if [ "$1" != -sN ]; then command curl -S --fail-with-body -w '\n' "$@"; return; fi
  exec 3< <(exec curl --max-time 60 "$@")
  sed '/^data: {"topic"/q' <&3
  kill $!
}"#;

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
#[ignore = "needs kcat: make test-all"]
fn the_tutorial_for_a_laptop_runs() -> Result<()> {
    follow("docs/tutorials/laptop.md")
}

#[test]
#[ignore = "needs curl: make test-all"]
fn the_guide_to_schemas_runs() -> Result<()> {
    let (dev, mut terminal) = (Dev::start(&[]), Terminal::open()?);
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH ODRADEK_SCHEMA_REGISTRY_URL={}", dev.registry_url()))?;
    for step in read_steps("docs/guides/schemas.md")? {
        step.check_output(&terminal.run(&step.commands.replace("http://localhost:8081", dev.registry_url()))?)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs curl: make test-all"]
fn the_guide_to_the_rest_proxy_runs() -> Result<()> {
    let (dev, mut terminal) = (DevBuilder::default().program(BINARY).start()?, Terminal::open()?);
    let address = format!("localhost:{}", dev.rest_proxy().address.port());
    for step in read_steps("docs/http.md")? {
        step.check_output(&terminal.run(&format!("{CURL}\n{}", step.commands.replace("localhost:8082", &address)))?)?;
    }
    Ok(())
}

#[test]
fn the_guide_to_tiered_storage_runs_on_a_laptop() -> Result<()> {
    let mut steps = read_steps("docs/guides/tiered-storage.md")?;
    steps.retain(|step| step.heading == "Try it on a laptop");
    let mut terminal = Terminal::open()?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    terminal.serve(steps[0].commands.trim())?;
    terminal.run(&steps[1].commands)?;
    eventually(TIMEOUT, || {
        let status: serde_json::Value = serde_json::from_str(&terminal.run("odradek tiered-storage status -o json")?)?;
        ensure!(status["topics"][0]["bytes"] == 0, "the record is still on the volume: {status}");
        steps[2].check_output(&terminal.run(&steps[2].commands)?)
    })
}

#[test]
fn six_commands_lead_from_an_empty_laptop_to_a_redriven_job() -> Result<()> {
    let mut steps = read_steps("docs/guides/queues.md")?;
    steps.retain(|step| step.heading == "Try a queue");
    assert!(steps.iter().flat_map(|step| step.commands.lines()).count() <= 6);
    let mut terminal = Terminal::open()?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    terminal.serve(steps[0].commands.trim())?;
    for step in &steps[1..] {
        let mut run = || step.check_output(&terminal.run(&step.commands)?);
        // A reader is slower than this test, so the dead letter is written.
        if step.commands.contains(" peek ") { eventually(TIMEOUT, run)? } else { run()? }
    }
    assert_eq!(terminal.run("odradek consume thumbnails --queue thumbnails --max-messages 1")?, "cat.png\n");
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn the_guide_to_queues_runs() -> Result<()> {
    const PAGE: &str = "docs/guides/queues.md";
    let page = std::fs::read_to_string(checkout().join(PAGE))?;
    let program =
        page.split("```").find_map(|block| block.strip_prefix("python\n")).context("the page has no Python")?;
    let mut terminal = Terminal::open()?;
    terminal.write_script(&format!("{PROGRAMS}/python3"), &format!("exec '{}' \"$@\"", jars::python()?.display()))?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    terminal.serve("odradek dev")?;
    terminal.run(&format!("cat > worker.py <<'END'\n{program}END"))?;
    // The test above, `e2e` and the tests of the REST proxy run these sections.
    let others = ["Try a queue", "On Kubernetes", "Work over HTTP", "Push jobs to a URL"];
    for step in read_steps(PAGE)?.iter().filter(|step| !others.contains(&step.heading.as_str())) {
        let mut run = || step.check_output(&terminal.run(&step.commands)?);
        // Single commands only read. A reader is slower than this test, so the dead letters are written.
        if step.commands.lines().count() == 1 { eventually(TIMEOUT, run)? } else { run()? }
    }
    Ok(())
}
