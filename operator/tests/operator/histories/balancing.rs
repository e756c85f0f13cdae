// SPDX-License-Identifier: Apache-2.0
//! Histories of automatic balancing. The reconciler and the API server are real, but the brokers are fake, since the other
//! histories can afford only one broker. `ODRADEK_BALANCE_SEEDS=3,20..30` chooses the long histories.

mod episodes;
mod world;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, stream};
use kube::{Client, Config};
use odradek_operator::planted::PlantedBug;

use self::episodes::{Disturbance, Episode, Need, generate};
use self::world::World;
use super::parse_seeds;
use crate::rollouts::start_kubernetes;
use crate::support::writes::Stop;

/// Histories that run at the same time. They share one thread.
const CONCURRENT: usize = 4;

/// A history that shows both planted bugs.
const SHORT: [Episode; 2] = [
    Episode { need: Need::Skew, disturbance: Disturbance::Rollout, stop: None },
    Episode { need: Need::Skew, disturbance: Disturbance::ManualMove, stop: Some(Stop::After(1)) },
];

async fn run(
    client: &Client,
    config: &Config,
    namespace: &str,
    episodes: &[Episode],
    bug: Option<PlantedBug>,
) -> Result<()> {
    let mut world = Box::pin(World::start(client, config, namespace, bug)).await?;
    for (number, episode) in episodes.iter().enumerate() {
        Box::pin(world.play(number, *episode)).await.with_context(|| format!("episode {number}, {episode:?}"))?;
    }
    Ok(())
}

/// Runs on the API server of another test.
pub(crate) async fn a_short_history_is_clean(client: &Client, config: &Config) {
    let relief = [Episode { need: Need::Fill, disturbance: Disturbance::AutoGrow, stop: Some(Stop::After(3)) }];
    let (skew, fill) = (run(client, config, "skew", &SHORT, None), run(client, config, "fill", &relief, None));
    let waiting = [Episode { need: Need::Fill, disturbance: Disturbance::ClosedWindow, stop: None }];
    tokio::try_join!(skew, fill, run(client, config, "window", &waiting, None)).unwrap();
}

#[tokio::test]
#[ignore = "takes minutes; make check-balancing runs it"]
async fn balancing_long_histories_are_clean() {
    let seeds = parse_seeds(&std::env::var("ODRADEK_BALANCE_SEEDS").unwrap_or_else(|_| "0..100".into()));
    let (_plane, client, config) = start_kubernetes().await;
    let runs = stream::iter(seeds).map(async |seed| {
        let outcome = run(&client, &config, &format!("seed-{seed}"), &generate(seed), None).await;
        match &outcome {
            Ok(()) => println!("seed {seed} is clean"),
            Err(error) => println!("seed {seed} failed: {error:#}"),
        }
        outcome.is_err().then_some(seed)
    });
    let failed: Vec<u64> = runs.buffer_unordered(CONCURRENT).filter_map(std::future::ready).collect().await;
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[tokio::test]
#[ignore = "needs another API server; make check-balancing runs it"]
async fn balancing_long_histories_find_each_planted_bug() {
    let (_plane, client, config) = start_kubernetes().await;
    for (bug, symptom) in [
        (PlantedBug::MovedBeforeStatus, "before the stored status"),
        (PlantedBug::BalancedDuringRollout, "during a rollout"),
    ] {
        let outcome = run(&client, &config, &format!("{bug:?}").to_lowercase(), &SHORT, Some(bug)).await;
        let error = outcome.err().map_or_default(|error| format!("{error:#}"));
        assert!(error.contains(symptom), "{bug:?} was not found: {error}");
    }
}
