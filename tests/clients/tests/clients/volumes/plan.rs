// SPDX-License-Identifier: Apache-2.0
//! Chooses the cases of a whole sweep: each kind of file with each damage, under circumstances that a seed samples.

use super::case::{Case, Load, Places, Reboot, Start, Stop};
use super::damage::Damage;
use super::files::{WHOLE_DIRECTORY, is_object, kind_of, targets, topic_of};
use super::fixture::Fixture;
use anyhow::Result;
use odradek_harness::Random;
use std::collections::BTreeMap;

/// Where a file exists: after which kind of stop, on which broker, and with which path.
type Place = (Stop, i32, String);

/// The cases for one kind of cluster. `filter` lists parts of the wanted `KIND:DAMAGE`, separated by commas.
pub(super) fn cases(brokers: usize, fixtures: &[(Stop, &Fixture)], seed: u64, filter: &str) -> Result<Vec<Case>> {
    let mut random = Random::new(seed ^ brokers as u64);
    let has_bucket = fixtures.iter().any(|(_, fixture)| fixture.ledger.is_tiered);
    // Some files exist only after one kind of stop, or only on some brokers.
    let mut places: BTreeMap<(String, Damage), Vec<Place>> = BTreeMap::new();
    for (stop, fixture) in fixtures {
        for victim in 0..brokers as i32 {
            let volume = fixture.volume(victim);
            let mut targets = targets(&volume.data)?;
            targets.retain(|target, _| !has_bucket || concerns_tiered_logs(target));
            // All brokers share the objects, so their cases need no particular victim.
            if victim == 0 {
                targets.extend(fixture.objects.clone());
            }
            for (target, paths) in targets {
                for damage in Damage::ALL {
                    if paths.iter().any(|path| damage.changes(&volume, path)) {
                        places.entry((kind_of(&target), damage)).or_default().push((*stop, victim, target.clone()));
                    }
                }
            }
        }
    }
    places.retain(|(kind, damage), _| filter.split(',').any(|part| format!("{kind}:{damage:?}").contains(part)));
    let mut places: Vec<_> = places.into_iter().collect();
    places.sort_by_cached_key(|_| random.next_u64());

    let mut cases: Vec<Case> = Vec::new();
    for ((kind, damage), places) in places {
        if kind == WHOLE_DIRECTORY {
            cases.extend(restores(brokers, damage, &mut random));
            continue;
        }
        // Partitions are independent, so one start can test a file of each. Other files concern all partitions.
        let shared = cases.iter_mut().find_map(|case| {
            let is_free =
                |topic: &str| case.damages.iter().all(|(other, _)| topic_of(other).is_some_and(|it| it != topic));
            let fits = |(stop, victim, target): &&(Stop, i32, String)| {
                (*stop, *victim) == (case.stop, case.victim) && topic_of(target).is_some_and(is_free)
            };
            let fitting: Vec<_> = places.iter().filter(fits).collect();
            let is_alike = is_object(&case.damages[0].0) == is_object(&kind);
            let is_possible = is_alike && !fitting.is_empty() && (case.has_scrubber || !damage.needs_scrubber());
            is_possible.then(|| (random.pick(&fitting).2.clone(), case))
        });
        if let Some((target, case)) = shared {
            case.damages.push((target, damage));
        } else {
            // The last leader is the victim in half of the cases, since its damage can do the most harm.
            let weighted: Vec<_> = places.iter().chain(places.iter().filter(|place| place.1 == 0)).collect();
            let (stop, victim, target) = random.pick(&weighted);
            cases.push(sample(brokers, *stop, *victim, (target.clone(), damage), &mut random));
        }
    }
    Ok(cases.into_iter().map(|case| Case { has_bucket, ..case }).collect())
}

/// The cases that damage running brokers or several replicas. Each combination of circumstances gets two cases, in each of which
/// every partition has a damage of its own.
pub(super) fn attended_cases(
    brokers: usize,
    fixtures: &[(Stop, &Fixture)],
    seed: u64,
    filter: &str,
) -> Result<Vec<Case>> {
    let (mut random, mut cases) = (Random::new(seed ^ brokers as u64), Vec::new());
    let several = (2..=brokers).flat_map(|victims| [(victims, Places::Same), (victims, Places::Different)]);
    for (victims, places) in several.chain([(1, Places::Same)]) {
        for (start, load) in
            Load::ALL.map(|load| (Start::Running, load)).into_iter().chain([(Start::Together, Load::Quiet)])
        {
            for (stop, fixture) in fixtures {
                let (victim, seed) = (random.between(0, brokers as u64) as i32, random.between(0, 1_000_000));
                let mut case = Case { brokers, stop: *stop, victim, victims, places, start, load, seed, .."".parse()? };
                let (volume, mut by_topic) = (fixture.volume(victim), BTreeMap::<String, Vec<_>>::new());
                for (target, paths) in targets(&volume.data)? {
                    let Some(topic) = topic_of(&target) else { continue };
                    for damage in Damage::ALL.into_iter().filter(|damage| damage.changes(&volume, &paths[0])) {
                        let is_wanted =
                            filter.split(',').any(|part| format!("{}:{damage:?}", kind_of(&target)).contains(part));
                        let count = if is_wanted { weight(&case, &target, damage) } else { 0 };
                        by_topic.entry(topic.to_owned()).or_default().extend(vec![(target.clone(), damage); count]);
                    }
                }
                let choices = by_topic.values().filter(|choices| !choices.is_empty());
                case.damages =
                    choices.map(|choices| choices[random.between(0, choices.len() as u64) as usize].clone()).collect();
                cases.extend((!case.damages.is_empty()).then_some(case));
            }
        }
    }
    Ok(cases)
}

/// How likely an attended case is to get this damage, relative to the other damages of the partition.
fn weight(case: &Case, target: &str, damage: Damage) -> usize {
    let file = target.rsplit('/').next().unwrap_or_default();
    let is_copy = matches!(damage, Damage::Backup | Damage::Snapshot | Damage::PartialCopy);
    if is_copy && (case.victims > 1 || case.brokers == 1) {
        return 0;
    }
    if case.victims == case.brokers {
        // The ledger can follow DeleteRecords on an ordinary topic, but not the loss of a coordinator's state or of a log's end.
        let has_state = target.starts_with("__") || target.starts_with("queue");
        let is_end = case.start != Start::Running && matches!(file, "" | "last.log");
        if has_state || (is_end && (case.places, damage) != (Places::Different, Damage::FlipBit)) {
            return 0;
        }
    }
    match file {
        "" => 24,
        "last.log" => 12,
        "first.log" | "middle.log" => 6,
        _ => usize::from(case.victims < case.brokers),
    }
}

/// Whether a target contains files or checkpoints of tiered partitions. The clusters without a bucket cover the other targets.
fn concerns_tiered_logs(target: &str) -> bool {
    !target.starts_with("__")
        && (target == WHOLE_DIRECTORY || topic_of(target).is_some() || target.contains("checkpoint"))
}

/// The whole directory is replaced after each kind of stop, on each broker, and with each order of the starts.
fn restores(brokers: usize, damage: Damage, random: &mut Random) -> Vec<Case> {
    let is_restore = matches!(damage, Damage::Backup | Damage::Snapshot);
    // A missing directory is the same as an empty one. A single broker with an empty directory is a new cluster.
    if damage == Damage::Delete || (brokers == 1 && !is_restore) {
        return Vec::new();
    }
    let mut cases = Vec::new();
    for stop in Stop::ALL {
        for victim in 0..brokers as i32 {
            let case =
                |random: &mut Random| sample(brokers, stop, victim, (WHOLE_DIRECTORY.to_owned(), damage), random);
            if brokers > 1 && is_restore {
                cases.extend(Start::ALL.map(|start| Case { start, ..case(random) }));
            } else {
                cases.push(case(random));
            }
        }
    }
    cases
}

fn sample(brokers: usize, stop: Stop, victim: i32, damage: (String, Damage), random: &mut Random) -> Case {
    Case {
        brokers,
        has_bucket: false,
        stop,
        reboot: random.pick(&[Reboot::None, Reboot::None, Reboot::Victim, Reboot::All]),
        victim,
        victims: 1,
        places: Places::Single,
        load: Load::Quiet,
        // Brokers that kept running would serve a damaged object from their caches.
        start: if brokers == 1 || is_object(&damage.0) { Start::Together } else { random.pick(&Start::ALL) },
        // Without the scrubber, the start or the first read has to notice the damage.
        has_scrubber: damage.1.needs_scrubber() || random.pick(&[false, true]),
        seed: random.between(0, 1_000_000),
        damages: vec![damage],
    }
}
