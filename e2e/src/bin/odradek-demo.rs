// SPDX-License-Identifier: Apache-2.0
//! `make demo`: installs Odradek on a real Kubernetes, and changes, kills and drains its brokers while clients write
//! and read. Prints each command, how long it took, and how long clients had to wait. `KEEP=1` keeps the cluster
//! running in the background, and `--down` removes it.
#![allow(clippy::print_stdout, clippy::print_stderr)]

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::{Cluster, Need};
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::command::{output, system};
use odradek_e2e::host_lock::{DEMO, HostLock};
use odradek_e2e::interruption::Interruption;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::workspace::Workspace;
use odradek_e2e::{diagnosis, kind, leftovers, product, tools};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

const NAMESPACE: &str = "demo";
const NAME: &str = "demo";
const TOPIC: &str = "orders";
const RECORDS_PER_SECOND: u32 = 300;
/// Set for the background process that owns the cluster. The value is the file that the process creates when the
/// demonstration is complete.
const DONE_FILE: &str = "ODRADEK_DEMO_DONE";
/// Timeout of the demonstration, including the builds of missing tools. Each step has a shorter one.
const DEMO_TIMEOUT: Duration = Duration::from_hours(1);
/// Timeout for the removal, which takes seconds.
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(2);

fn main() -> ExitCode {
    odradek_e2e::logging::start();
    let keep = env::var_os("KEEP").is_some_and(|value| !value.is_empty() && value != "0");
    let done = env::var_os(DONE_FILE).map(PathBuf::from);
    let down = env::args().nth(1).is_some_and(|argument| argument == "--down");
    let outcome =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("starting the runtime").and_then(
            |runtime| match (down, keep, done) {
                (true, ..) => runtime.block_on(remove_kept()),
                (false, true, None) => runtime.block_on(start_in_background()),
                (false, _, done) => runtime.block_on(run(done.as_deref())),
            },
        );
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("odradek-demo: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Starts this program again in its own process group, which does not receive Ctrl-C of this terminal. Returns when the
/// demonstration is complete. Until then, a signal to this process also ends the other.
async fn start_in_background() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let done = folder.path().join("done");
    let mut interruption = Interruption::listen()?;
    let mut command = Command::new(env::current_exe()?);
    command.env(DONE_FILE, &done).stdin(Stdio::null()).process_group(0);
    let mut holder = command.spawn()?;
    let shown = async {
        loop {
            if let Some(status) = holder.try_wait()? {
                bail!("the demonstration failed: {status}");
            }
            if done.exists() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let (outcome, is_interrupted) = interruption.run(DEMO_TIMEOUT, shown).await;
    if is_interrupted {
        stop(&mut holder).await?;
    }
    outcome
}

/// Stops the background process, which removes its cluster first.
async fn stop(holder: &mut Child) -> Result<()> {
    if let Some(process) = holder.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
        kill_process(process, Signal::TERM)?;
        tokio::time::timeout(REMOVAL_TIMEOUT, holder.wait()).await.context("removing the cluster takes too long")??;
    }
    Ok(())
}

/// `make demo-down`: stops a demonstration in the background, and removes what a killed one left.
async fn remove_kept() -> Result<()> {
    let mut host_lock = HostLock::try_acquire()?;
    if host_lock.is_none() {
        let holder = HostLock::holder().context("a test cluster is starting: try again")?;
        ensure!(
            holder.program == DEMO,
            "{} (process {}) runs a test cluster that is not a demonstration",
            holder.program,
            holder.process
        );
        println!("stopping the demonstration (process {})", holder.process);
        kill_process(Pid::from_raw(holder.process).context("process 0")?, Signal::TERM)?;
        until("the cluster is removed", REMOVAL_TIMEOUT, async || {
            host_lock = HostLock::try_acquire()?;
            ensure!(host_lock.is_some(), "process {} still runs it", holder.process);
            Ok(())
        })
        .await?;
    }
    let folders: Vec<PathBuf> = host_lock
        .as_ref()
        .and_then(HostLock::folder_of_killed_run)
        .map(Path::to_owned)
        .into_iter()
        .chain([env::temp_dir().join("odradek-cluster-")])
        .collect();
    for folder in folders {
        leftovers::remove(&folder);
        let left = leftovers::find(&folder);
        ensure!(left.is_empty(), "parts of the cluster remain:\n{}", left.join("\n"));
    }
    // Without a running Docker, no cluster of kind runs either.
    if tools::system("kind").is_ok() && system("docker", ["info"]).await.is_ok() {
        kind::delete()?;
    }
    for kind in ["cluster", "control-plane", "kind"] {
        Workspace::remove_abandoned(kind)?;
    }
    println!("no test cluster remains on this machine");
    Ok(())
}

async fn run(done: Option<&Path>) -> Result<()> {
    let mut interruption = Interruption::listen()?;
    let started = Instant::now();
    println!("# Start a Kubernetes cluster of three nodes in three zones on this machine");
    let cluster = interruption.run(DEMO_TIMEOUT, Cluster::start()).await.0?;
    println!("  {:.1} s\n", started.elapsed().as_secs_f64());
    let outcome = match interruption.run(DEMO_TIMEOUT, demonstrate(&cluster)).await {
        (Err(error), is_interrupted) => {
            if !is_interrupted {
                match diagnosis::save(&cluster, "demo").await {
                    Ok(folder) => eprintln!("logs, events and resources: {}", folder.display()),
                    Err(error) => eprintln!("saving the state of the cluster failed: {error:#}"),
                }
            }
            Err(error)
        }
        (Ok(()), _) => {
            println!("From an empty machine to the last record: {:.1} s", started.elapsed().as_secs_f64());
            match done {
                Some(done) => stay(&cluster, done, &mut interruption).await,
                None => Ok(()),
            }
        }
    };
    let removed = cluster.remove().await;
    outcome.and(removed)
}

/// Keeps the cluster until this process receives a signal.
async fn stay(cluster: &Cluster, done: &Path, interruption: &mut Interruption) -> Result<()> {
    println!("\nThe cluster keeps running. To explore it:");
    println!("  export KUBECONFIG={}", cluster.kubeconfig().display());
    println!("  alias kubectl={}", tools::kubectl()?.display());
    println!("  kubectl get odc,odt,pods -A");
    println!("To remove it:\n  make demo-down");
    File::create(done)?;
    // Close the output, so that a program that reads it through a pipe sees the end.
    let nothing = File::options().write(true).open("/dev/null")?;
    rustix::stdio::dup2_stdout(&nothing)?;
    rustix::stdio::dup2_stderr(&nothing)?;
    interruption.wait().await;
    Ok(())
}

async fn demonstrate(cluster: &Cluster) -> Result<()> {
    ensure!(
        cluster.lacks(Need::LocalNodes).is_none(),
        "the demonstration needs a cluster whose pods this machine can reach: unset E2E_KUBECONFIG"
    );
    for archive in product::image_archives(product::VERSION)? {
        let importing = Instant::now();
        println!("# Import the image on every node\n  {}", archive.display());
        cluster.import(&archive).await?;
        println!("  {:.1} s\n", importing.elapsed().as_secs_f64());
    }
    let started = Instant::now();
    let (crds, operator) = (
        product::chart("odradek-crds").display().to_string(),
        product::chart("odradek-operator").display().to_string(),
    );
    let namespace = ["--namespace", product::OPERATOR_NAMESPACE];
    let install = |name: &str, chart: &str, more: &[&str]| {
        let arguments = ["install", name, chart].into_iter().chain(namespace).chain(more.iter().copied());
        cluster.helm_command(arguments.map(str::to_owned).collect::<Vec<_>>())
    };
    step("Install the CRDs", install("odradek-crds", &crds, &["--create-namespace"])?).await?;
    step("Install the operator", install("odradek-operator", &operator, &["--wait"])?).await?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("demo.yaml");
    let topic = product::topic_manifest(NAMESPACE, TOPIC, NAME, 6);
    let manifest = [
        product::namespace_manifest(NAMESPACE),
        product::cluster_manifest(NAMESPACE, NAME, 3),
        format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n"),
    ]
    .join("---\n");
    std::fs::write(&file, &manifest)?;
    let file = file.display().to_string();
    println!("# A Cluster with three brokers, and a Topic, in {file}\n{}\n", indented(&manifest));
    step("Apply them", cluster.kubectl_command(["apply", "-f", &file])?).await?;
    step("Wait for the brokers", wait_for_cluster(cluster)?).await?;
    let topic = format!("topics.odradek.dev/{TOPIC}");
    let wait = ["wait", "--for=condition=Ready", &topic, "-n", NAMESPACE, "--timeout=60s"];
    step("Wait for the topic", cluster.kubectl_command(wait)?).await?;
    step("Show their status", cluster.kubectl_command(["get", "odc,odt", "-n", NAMESPACE])?).await?;
    let pods = ["get", "pods", "-n", NAMESPACE, "-o", "wide"];
    step("Show the brokers, one in each zone", cluster.kubectl_command(pods)?).await?;

    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    println!(
        "# Start Kafka's Java producer and consumer with their default settings: {RECORDS_PER_SECOND} records a second"
    );
    let starting = Instant::now();
    let mut load = Load::start(&clients, TOPIC, RECORDS_PER_SECOND).await?;
    println!("  {:.1} s", starting.elapsed().as_secs_f64());
    println!("  from helm install to the first acknowledged record: {:.1} s\n", started.elapsed().as_secs_f64());
    load.wait_for(RECORDS_PER_SECOND as usize).await?;
    change_under_load(cluster, &mut load).await?;

    let read = clients.kcat(&["-q", "-C", "-t", TOPIC, "-c", "3", "-f", "partition %p, offset %o: %s\\n"])?;
    step("Read a few records with kcat (librdkafka)", read).await?;
    let checked = load.finish().await?;
    println!(
        "{} records were acknowledged. All of them are in the topic, once and in order, and were read by the consumer.",
        checked.acknowledged.len()
    );
    Ok(())
}

/// Rolls out a setting, kills the controller and drains a node, and prints how long clients had to wait.
async fn change_under_load(cluster: &Cluster, load: &mut Load<'_>) -> Result<()> {
    let history = ClusterHistory::start(&cluster.client(), NAMESPACE, NAME).await?;
    let begun = Instant::now();
    let name = format!("clusters.odradek.dev/{NAME}");
    let patch = ["patch", &name, "-n", NAMESPACE, "--type=merge", "-p", r#"{"spec":{"config":{"num.partitions":3}}}"#];
    step("Change a setting of the brokers", cluster.kubectl_command(patch)?).await?;
    step("Wait until all brokers have it", wait_for_cluster(cluster)?).await?;
    print_gap(load, begun)?;

    let begun = Instant::now();
    let path = "jsonpath={.status.controller}";
    let get = ["get", &name, "-n", NAMESPACE, "-o", path];
    let controller = step("Which broker is the controller?", cluster.kubectl_command(get)?).await?;
    let pod = format!("{NAME}-{}-0", controller.trim());
    let process = product::broker_process(cluster, NAMESPACE, &pod).await?;
    println!("# Kill it\n$ kill -9 {}  # odradek-broker in pod {pod}", process.as_raw_nonzero());
    kill_process(process, Signal::KILL)?;
    history.wait_until_recovered(begun, product::READY_TIMEOUT).await?;
    println!("  Ready again after {:.1} s\n", begun.elapsed().as_secs_f64());
    print_gap(load, begun)?;

    let begun = Instant::now();
    let drain = ["drain", "node-2", "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=120s"];
    step("Drain a node", cluster.kubectl_command(drain)?).await?;
    step("Show the brokers", cluster.kubectl_command(["get", "odc,pods", "-n", NAMESPACE])?).await?;
    step("Give the node back", cluster.kubectl_command(["uncordon", "node-2"])?).await?;
    step("Wait for its broker", wait_for_cluster(cluster)?).await?;
    print_gap(load, begun)?;
    // Without the event for each object that the operator has written.
    let selector = "--field-selector=involvedObject.kind=Cluster,reason!=Created,reason!=Updated";
    let columns = "--output=custom-columns=REASON:.reason,MESSAGE:.message";
    let events = ["get", "events", "-n", NAMESPACE, selector, "--sort-by=.metadata.creationTimestamp", columns];
    step("Show what the operator did", cluster.kubectl_command(events)?).await?;
    Ok(())
}

/// Waits until all brokers run the present spec.
fn wait_for_cluster(cluster: &Cluster) -> Result<Command> {
    let name = format!("clusters.odradek.dev/{NAME}");
    cluster.kubectl_command(["wait", "--for=condition=Ready", &name, "-n", NAMESPACE, "--timeout=170s"])
}

/// Prints how long clients had to wait since `begun`.
fn print_gap(load: &mut Load<'_>, begun: Instant) -> Result<()> {
    load.check()?;
    let gaps = load.gaps_since(begun);
    let [all, one] = [gaps.all, gaps.one].map(|gap| gap.as_secs_f64());
    println!("=> The longest gap between two acknowledgements was {all:.2} s, or {one:.2} s in one partition.\n");
    Ok(())
}

/// Runs a command, and prints it with its output and duration. Returns the output.
async fn step(title: &str, command: Command) -> Result<String> {
    let started = Instant::now();
    println!("# {title}\n$ {}", as_typed(&command));
    let printed = output(command, Duration::from_mins(3)).await?;
    if !printed.trim_end().is_empty() {
        println!("{}", indented(printed.trim_end()));
    }
    println!("  {:.1} s\n", started.elapsed().as_secs_f64());
    Ok(printed)
}

/// The command line as in a pod: without the programs that enter the cluster's network, and without the folders of
/// tools.
fn as_typed(command: &Command) -> String {
    let arguments: Vec<_> = command.as_std().get_args().map(|argument| argument.to_string_lossy()).collect();
    // The client's own command line starts after resolv.conf.
    let client = arguments.iter().position(|argument| argument.ends_with("/resolv.conf"));
    let mut words: Vec<String> =
        arguments[client.map_or(0, |position| position + 1)..].iter().map(ToString::to_string).collect();
    if client.is_none() {
        words.insert(0, command.as_std().get_program().to_string_lossy().into_owned());
    }
    if let Some(program) = words.first_mut() {
        *program = program.rsplit('/').next().unwrap_or_default().to_owned();
    }
    // Java's memory settings and class path are not interesting here.
    if words.first().is_some_and(|program| program == "java") {
        let class = words.iter().position(|word| word.starts_with("org.apache.kafka")).unwrap_or(1);
        words.drain(1..class);
    }
    words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
}

/// A word as a shell needs it.
fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=,".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}
