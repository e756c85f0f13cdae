// SPDX-License-Identifier: Apache-2.0
//! Random histories of what people and GitOps tools do. The reconcilers, the API server with its garbage collector and StatefulSet
//! controller, and the broker are real; only the kubelet is ours. Each history has a Cluster with one broker, and two namespaces.
//!
//! `ODRADEK_OPERATOR_SEEDS=0..200` chooses the histories. A seed gives the same actions, but not the same timing. With that
//! variable, the first history that fails is shortened. `ODRADEK_BUG` chooses planted bugs by parts of their names, with commas.

mod actions;
mod checks;
mod extremes;
mod hostile_process;
mod kubelet;
mod logins;
mod operator;
mod resources;
mod world;

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, stream};
use kube::Client;
use odradek_e2e::control_plane::{ControlPlane, ControlPlaneOptions};
use odradek_operator::planted::PlantedBug;

use self::actions::Action;
use self::world::World;
use crate::support::install_definitions;

const ACTIONS: usize = 30;
/// Histories that run at the same time. They mostly wait, and this many keep two cores busy.
const CONCURRENT: usize = 6;
/// The histories of `make test-all`.
const SHORT_SEEDS: Range<u64> = 0..4;
/// A failing run may take the timeout of the checks, so shortening could take hours.
const SHORTENING_TIME: Duration = Duration::from_mins(10);

fn chosen_seeds() -> Option<Range<u64>> {
    let text = std::env::var("ODRADEK_OPERATOR_SEEDS").ok()?;
    let (first, end) = text.split_once("..").expect("a range, such as 0..200");
    Some(first.parse().unwrap()..end.parse().unwrap())
}

async fn start_kubernetes() -> (ControlPlane, Client) {
    let mut options = ControlPlaneOptions::default().with_garbage_collection();
    options
        .controllers
        .extend(["statefulset-controller", "persistentvolumeclaim-protection-controller"].map(str::to_owned));
    let plane = ControlPlane::start_with(options).await.unwrap();
    let client = plane.client().await.unwrap();
    install_definitions(&client).await;
    (plane, client)
}

async fn run(client: &Client, actions: &[Action], bug: Option<PlantedBug>) -> Result<()> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let mut world = World::create(client, RUNS.fetch_add(1, Ordering::Relaxed), bug).await?;
    let result = Box::pin(async {
        world.settle().await.context("before the first action")?;
        for (number, action) in actions.iter().chain([&Action::Settle]).enumerate() {
            world.perform(action).await.with_context(|| format!("action {number}, {action:?}"))?;
        }
        Ok(())
    })
    .await;
    world.stop().await;
    result
}

/// Removes ever smaller parts of a history as long as it still fails.
async fn shorten(mut actions: Vec<Action>, fails: impl AsyncFn(&[Action]) -> bool) -> Vec<Action> {
    let (begun, mut size) = (Instant::now(), actions.len() / 2);
    while size > 0 && begun.elapsed() < SHORTENING_TIME {
        let without = |from: usize| [&actions[..from], &actions[(from + size).min(actions.len())..]].concat();
        let candidates: Vec<_> = (0..actions.len()).step_by(size).map(without).collect();
        let runs = stream::iter(candidates).map(async |candidate| fails(&candidate).await.then_some(candidate));
        match runs.buffered(CONCURRENT).collect::<Vec<_>>().await.into_iter().flatten().next() {
            Some(shorter) => actions = shorter,
            None => size /= 2,
        }
    }
    actions
}

fn print(actions: &[Action]) {
    for (number, action) in actions.iter().enumerate() {
        println!("  {number:2} {action:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn random_histories_are_clean() {
    let (_plane, client) = start_kubernetes().await;
    let seeds = chosen_seeds().unwrap_or(SHORT_SEEDS);
    let runs = stream::iter(seeds.clone()).map(async |seed| {
        let (actions, begun) = (actions::generate(seed, ACTIONS), Instant::now());
        let Err(error) = run(&client, &actions, None).await else {
            println!("seed {seed} is clean ({:.0?})", begun.elapsed());
            return None;
        };
        println!("seed {seed} failed: {error:#}");
        print(&actions);
        Some(seed)
    });
    let failed: Vec<u64> = runs.buffer_unordered(CONCURRENT).filter_map(std::future::ready).collect().await;
    println!("{} histories of {ACTIONS} actions, {} failed", seeds.count(), failed.len());
    if let Some(seed) = failed.first().filter(|_| chosen_seeds().is_some()) {
        println!("shortening seed {seed}");
        print(
            &shorten(actions::generate(*seed, ACTIONS), async |actions| run(&client, actions, None).await.is_err())
                .await,
        );
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; make check-operator runs it"]
async fn each_planted_bug_is_found() {
    let (_plane, client) = start_kubernetes().await;
    let searches = [
        // The operator no longer sees the tenant's resources, and gives their names to others.
        (PlantedBug::ObjectsParsedTogether, "2 owners"),
        (PlantedBug::UsernameInStatusTrusted, "cannot log in"),
        (PlantedBug::TopicIdInStatusTrusted, "although nobody asked"),
        (PlantedBug::SuccessorIgnored, "although nobody asked"),
        (PlantedBug::DeletedDuringPause, "although nobody asked"),
        (PlantedBug::SecretsNotWatched, "Secret"),
        (PlantedBug::ClientsCaDroppedAtOnce, "has locked out"),
        (PlantedBug::NoDryRun, "no broker runs"),
        (PlantedBug::RestoredClaimRecreated, "the restored claim was deleted"),
        (PlantedBug::EarlierRotationsForgotten, "the revert has changed the password"),
    ];
    let chosen = std::env::var("ODRADEK_BUG").unwrap_or_default();
    let is_chosen = |(bug, _): &(PlantedBug, &str)| chosen.split(',').any(|part| format!("{bug:?}").contains(part));
    assert!(searches.iter().any(is_chosen), "no planted bug matches {chosen}");
    futures::future::join_all(searches.into_iter().filter(is_chosen).map(async |(bug, symptom)| {
        for seed in chosen_seeds().unwrap_or(0..200) {
            if let Err(error) = run(&client, &actions::generate(seed, ACTIONS), Some(bug)).await {
                println!("{bug:?}: seed {seed} fails: {error:#}");
                if format!("{error:#}").contains(symptom) {
                    return;
                }
            }
        }
        panic!("{bug:?} was not found");
    }))
    .await;
}

#[tokio::test]
async fn a_history_is_shortened_to_the_actions_that_it_needs() {
    let needed = [Action::DelayWatches { ms: 1 }, Action::DelayWatches { ms: 2 }];
    let mut actions = actions::generate(0, ACTIONS);
    actions.insert(3, needed[0]);
    actions.insert(20, needed[1]);
    assert_eq!(shorten(actions, async |actions| needed.iter().all(|action| actions.contains(action))).await, needed);
}
