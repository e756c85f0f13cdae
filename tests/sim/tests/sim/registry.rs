// SPDX-License-Identifier: Apache-2.0
//! Random histories of the schema registry. `ODRADEK_REGISTRY_SEEDS=from..to` runs others. `histories` has more variables.

use odradek_registry::PlantedBug;
use odradek_sim::Happening;
use odradek_sim::ViolationKind::{
    AcknowledgedVersionLost, AcknowledgedVersionUnreadable, HighestIdUnknown, IdHasTwoSchemas, InvalidSchemaStored,
    VersionOverwritten,
};
use odradek_sim::registry::{Profile, run};

use crate::histories::Expected;

const BUGS: &[(PlantedBug, Expected)] = &[
    (PlantedBug::NoFencing, &[IdHasTwoSchemas]),
    (PlantedBug::NoNoop, &[IdHasTwoSchemas]),
    (PlantedBug::NoopNotAwaited, &[IdHasTwoSchemas]),
    (PlantedBug::WriteNotAwaited, &[AcknowledgedVersionUnreadable]),
    (PlantedBug::UnknownOutcomeIgnored, &[AcknowledgedVersionLost, IdHasTwoSchemas]),
    (PlantedBug::NoRenewal, &[IdHasTwoSchemas]),
    (PlantedBug::LastEpochsUsed, &[IdHasTwoSchemas]),
    (PlantedBug::StaleCheckAccepted, &[VersionOverwritten, InvalidSchemaStored]),
    (PlantedBug::HighestIdForgotten, &[HighestIdUnknown]),
];

#[test]
fn random_histories_give_no_id_to_two_schemas_and_lose_no_version() {
    let messages = [Happening::MessageLost, Happening::MessageLate, Happening::MessageRepeated];
    let faults = [Happening::ProcessKilled, Happening::ProcessPaused, Happening::AppendFailed, Happening::LogCompacted];
    let expected = [Happening::REGISTRY, &messages, &faults];
    crate::histories::check_all(("ODRADEK_REGISTRY_SEEDS", 40), Profile::of_seed, run, &expected);
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let profile = Profile::of_seed(0);
    assert_eq!(run(0, &profile, true), run(0, &profile, true));
}

#[test]
fn every_planted_bug_is_found() {
    let profile_of = |seed, bug, is_planted: bool| {
        let profile = Profile { planted: is_planted.then_some(bug), ..Profile::of_seed(seed) };
        match bug {
            PlantedBug::NoRenewal => Profile { idle_times: 500, message_faults: 0, ..profile },
            PlantedBug::LastEpochsUsed => Profile { epoch: i16::MAX - 2, idle_times: 0, message_faults: 0, ..profile },
            _ => profile,
        }
    };
    crate::histories::find_planted_bugs(BUGS.iter().copied(), profile_of, run);
}
