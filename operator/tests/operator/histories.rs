// SPDX-License-Identifier: Apache-2.0
//! Random histories of what people and GitOps tools do. The reconcilers, the API server with its controllers, the brokers, the HTTP
//! services and the workers are real; only the kubelet is ours. See docs/design/testing-operator.md.
//!
//! `ODRADEK_OPERATOR_SEEDS=3,17,20..30` chooses the histories. A seed gives the same actions, but not the same timing. With
//! `ODRADEK_SHORTEN=1`, the first history that fails is shortened. `ODRADEK_BUG` chooses planted bugs by parts of their names, with
//! commas.

mod actions;
mod advice;
pub(crate) mod balancing;
mod checks;
mod extremes;
mod features;
mod generator;
mod hostile_process;
mod inventory;
mod kubelet;
mod leaks;
mod logins;
mod operator;
mod resources;
mod searches;
mod snapshot;
mod specs;
mod tokens;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, stream};
use kube::Client;
use odradek_e2e::control_plane::{ControlPlane, ControlPlaneOptions};
use odradek_harness::ports;
use odradek_operator::planted::PlantedBug;
use tokio::sync::Semaphore;

use self::actions::{Action, FieldGroup, Loss, RestoreMistake, RestoreRequest, SavedSecrets, Sequel};
use self::features::Feature;
use self::generator::{History, generate};
use self::resources::Namespaces;
use self::searches::{SEARCHES, Search};
use self::tokens::Issuers;
use self::world::World;
use crate::support::start_api_server;

const STEPS: usize = 20;
/// The steps of the histories in `make test-all`.
const SHORT_STEPS: usize = 8;
/// Histories that run at the same time. They mostly wait, and this many keep two cores busy.
const CONCURRENT: usize = 8;
/// Histories that share an API server. Starting another one is cheaper than deleting their objects.
const BATCH: usize = 100;
/// A failing run may take the timeout of the checks, so shortening could take hours.
const SHORTENING_TIME: Duration = Duration::from_mins(10);

fn chosen_seeds() -> Option<Vec<u64>> {
    std::env::var("ODRADEK_OPERATOR_SEEDS").ok().as_deref().map(parse_seeds)
}

/// Whether this is `make check-operator`, which also runs the long forms of other tests.
pub(crate) fn is_long_run() -> bool {
    chosen_seeds().is_some()
}

fn parse_seeds(text: &str) -> Vec<u64> {
    let number = |text: &str| text.trim().parse::<u64>().expect("seeds such as 3,17,20..30");
    let seeds = |part: &str| match part.split_once("..") {
        Some((first, end)) => (number(first)..number(end)).collect(),
        None => vec![number(part)],
    };
    text.split(',').flat_map(seeds).collect()
}

/// What the histories of one batch share.
struct Kubernetes {
    _plane: ControlPlane,
    client: Client,
    issuers: Arc<Issuers>,
}

async fn start_kubernetes() -> Kubernetes {
    let mut options = ControlPlaneOptions::default().with_garbage_collection();
    let controllers = ["statefulset", "deployment", "replicaset", "persistentvolumeclaim-protection"];
    options.controllers.extend(controllers.map(|name| format!("{name}-controller")));
    let (plane, client) = start_api_server(options).await;
    let issuers = Arc::new(Issuers::start(&plane, &client).await.unwrap());
    Kubernetes { _plane: plane, client, issuers }
}

struct Outcome {
    result: Result<()>,
    races: usize,
    followed: Vec<String>,
    logs: String,
}

async fn run(kubernetes: &Kubernetes, history: &History, bug: Option<PlantedBug>) -> Outcome {
    /// The start is the busiest part of a history, so this also lowers the concurrency on a busy machine.
    static STARTS: Semaphore = Semaphore::const_new(3);
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let (run, [subnet]) = (RUNS.fetch_add(1, Ordering::Relaxed), ports::free().unwrap());
    let (client, issuers) = (kubernetes.client.clone(), Arc::clone(&kubernetes.issuers));
    let mut world = World::new(Namespaces { client, issuers, run, features: history.features.clone(), subnet });
    let result = Box::pin(async {
        let starting = STARTS.acquire().await?;
        world.start(bug).await.context("before the first action")?;
        drop(starting);
        for (number, action) in history.actions.iter().chain([&Action::Settle]).enumerate() {
            world.perform(action).await.with_context(|| format!("action {number}, {action:?}"))?;
        }
        world.check_slow_worker().await?;
        world.check_leaks()
    })
    .await;
    Outcome { result, races: world.races, followed: world.followed.clone(), logs: world.stop().await }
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

/// How many of the histories have each feature: without the hostile tenant, and with it.
fn count_features(seeds: &[u64]) -> BTreeMap<Feature, [usize; 2]> {
    let mut counts = BTreeMap::<Feature, [usize; 2]>::new();
    for History { features, .. } in seeds.iter().map(|seed| generate(*seed, 0)) {
        for feature in &features {
            counts.entry(*feature).or_default()[usize::from(features.contains(&Feature::Hostile))] += 1;
        }
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server and Java: make test-all"]
async fn random_histories_are_clean() {
    let short = ((0..features::FIRST.len() as u64).collect(), SHORT_STEPS);
    let (seeds, steps) = chosen_seeds().map_or(short, |seeds| (seeds, STEPS));
    let (mut failed, mut races, mut followed) = (Vec::new(), 0, BTreeMap::<String, usize>::new());
    for batch in seeds.chunks(BATCH) {
        let kubernetes = start_kubernetes().await;
        let runs = stream::iter(batch).map(async |seed| {
            let (history, begun) = (generate(*seed, steps), Instant::now());
            (*seed, run(&kubernetes, &history, None).await, history, begun.elapsed())
        });
        let mut runs = runs.buffer_unordered(CONCURRENT);
        while let Some((seed, outcome, History { features, actions }, time)) = runs.next().await {
            races += outcome.races;
            for advice in outcome.followed {
                *followed.entry(advice).or_default() += 1;
            }
            let Err(error) = outcome.result else {
                println!("seed {seed} is clean ({time:.0?}) {features:?}");
                continue;
            };
            println!("seed {seed} failed {features:?}: {error:#}");
            print(&actions);
            println!("{}", outcome.logs);
            failed.push(seed);
        }
    }
    println!("{:<16} without and with the hostile tenant", "histories with");
    for (feature, [without, with]) in count_features(&seeds) {
        println!("{:<16} {without:>7} {with:>8}", format!("{feature:?}"));
    }
    println!("advice that was followed: {followed:?}");
    println!("{races} actions arrived during a reconciliation");
    println!("{} histories of {steps} steps, {} failed", seeds.len(), failed.len());
    if let Some(seed) = failed.first().filter(|_| std::env::var_os("ODRADEK_SHORTEN").is_some()) {
        println!("shortening seed {seed}");
        let (kubernetes, History { features, actions }) = (start_kubernetes().await, generate(*seed, steps));
        let fails = async |actions: &[Action]| {
            run(&kubernetes, &History { features: features.clone(), actions: actions.to_vec() }, None)
                .await
                .result
                .is_err()
        };
        print(&shorten(actions, fails).await);
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; make check-operator runs it"]
async fn each_planted_bug_is_found() {
    let chosen = std::env::var("ODRADEK_BUG").unwrap_or_default();
    let is_chosen = |search: &&Search| chosen.split(',').any(|part| format!("{:?}", search.bug).contains(part));
    let searches: Vec<&Search> = SEARCHES.iter().filter(is_chosen).collect();
    assert!(!searches.is_empty(), "no planted bug matches {chosen}");
    let kubernetes = start_kubernetes().await;
    let missed = futures::future::join_all(searches.into_iter().map(async |search| {
        let bug = search.bug;
        for (seed, history) in search.candidates(STEPS) {
            match run(&kubernetes, &history, Some(bug)).await.result.map_err(|error| format!("{error:#}")) {
                Ok(()) => println!("{bug:?}: seed {seed} does not show it"),
                Err(error) if error.contains(search.symptom) => {
                    println!("{bug:?}: seed {seed} finds it: {error}");
                    return None;
                }
                Err(error) => println!("{bug:?}: seed {seed} fails in another way: {error}"),
            }
        }
        Some(bug)
    }));
    let missed: Vec<PlantedBug> = missed.await.into_iter().flatten().collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
fn the_seeds_cover_all_features_and_planted_bugs() {
    assert_eq!(parse_seeds("3,17,20..22"), [3, 17, 20, 21]);
    let [short, long] = ["0..4", "0..400"].map(|seeds| count_features(&parse_seeds(seeds)));
    assert!(short.keys().eq(long.keys()));
    for (feature, counts) in long {
        let lowest = if feature == Feature::Hostile { [0, 200] } else { [20, 20] };
        assert!(counts[0] >= lowest[0] && counts[1] >= lowest[1], "{feature:?}: {counts:?}");
    }
    for search in &SEARCHES {
        assert!(search.candidates(STEPS).len() >= 3, "too few histories can show {:?}", search.bug);
    }
}

#[test]
fn the_seeds_cover_all_kinds_of_restores_from_the_bucket() {
    use RestoreMistake::{BucketUrl, ClusterId, Credentials, Snapshot, Url};
    let restore_of = |action| if let Action::RestoreFromBucket(restore) = action { Some(restore) } else { None };
    let restores: Vec<_> = (0..400).flat_map(|seed| generate(seed, STEPS).actions).filter_map(restore_of).collect();
    for mistake in [Url, ClusterId, Snapshot, Credentials, BucketUrl].map(Some).into_iter().chain([None]) {
        let has_mistake = |request| matches!(request, RestoreRequest::From { mistake: found, .. } if found == mistake);
        assert!(restores.iter().any(|restore| has_mistake(restore.request)), "{mistake:?}");
    }
    for loss in [Loss::Namespace, Loss::Volume] {
        for request in [RestoreRequest::Automatic, RestoreRequest::Ask] {
            assert!(restores.iter().any(|of| (of.loss, of.request) == (loss, request)), "{loss:?} {request:?}");
        }
    }
    for sequel in [Sequel::RemoveRequest, Sequel::SecondRequest, Sequel::SecondDrill] {
        assert!(restores.iter().any(|restore| restore.sequel == sequel), "{sequel:?}");
    }
    for saved in [SavedSecrets::All, SavedSecrets::Required, SavedSecrets::Nothing] {
        assert!(restores.iter().any(|restore| restore.saved == saved && restore.kills.is_some()), "{saved:?}");
    }
}

#[test]
fn the_seeds_revert_each_field_of_the_bucket_the_backup_and_the_restore() {
    let definitions = serde_json::json!(odradek_crds::definitions());
    let cluster = resources::items(&definitions).find(|of| of["spec"]["names"]["kind"] == "Cluster").unwrap();
    let spec = &cluster["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"];
    let actions: Vec<Action> = (0..400).flat_map(|seed| generate(seed, STEPS).actions).collect();
    for wanted in [FieldGroup::Bucket, FieldGroup::Backup, FieldGroup::RestoreFrom] {
        let (name, values) = specs::other_values(wanted);
        for field in spec[name]["properties"].as_object().unwrap().keys() {
            let bit = values.as_object().unwrap().keys().position(|key| key == field).expect(field);
            let reverts = |action: &Action| matches!(*action, Action::RevertFields { group, mask } if group == wanted && mask >> bit & 1 == 1);
            assert!(actions.iter().any(reverts), "spec.{name}.{field}");
        }
    }
}

#[tokio::test]
async fn a_history_is_shortened_to_the_actions_that_it_needs() {
    let needed = [Action::DelayWatches { ms: 1 }, Action::DelayWatches { ms: 2 }];
    let mut actions = generate(0, STEPS).actions;
    actions.insert(3, needed[0]);
    actions.insert(20, needed[1]);
    assert_eq!(shorten(actions, async |actions| needed.iter().all(|action| actions.contains(action))).await, needed);
}
