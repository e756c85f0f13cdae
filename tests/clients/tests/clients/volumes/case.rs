// SPDX-License-Identifier: Apache-2.0
//! A case of the sweep, and the line of text that describes and repeats it.

use super::damage::Damage;
use anyhow::{Context, Result, bail};
use std::fmt::{self, Debug, Display};
use std::str::FromStr;

/// How the broker ends before its volume is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stop {
    Clean,
    Kill,
}

/// Which machines have another boot id afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reboot {
    None,
    Victim,
    /// All that were down.
    All,
}

/// When the damaged broker starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// All brokers were down, and it starts before the others.
    First,
    Together,
    Last,
    /// The other brokers have kept running, and have accepted more records.
    Alone,
    /// No broker stops: the files are damaged while they are in use.
    Running,
}

/// What the clients do while the files of running brokers are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// They keep writing.
    Busy,
    /// They have just written, so the active segments are open and not fsynced.
    Quiet,
    /// They have written so long ago that the brokers have closed these files.
    Idle,
}

/// Where the replicas of a partition are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Places {
    /// Only one broker is damaged while it is down, and the sweep gives no records up.
    Single,
    Same,
    /// If possible, so that each batch keeps an intact copy.
    Different,
}

impl Load {
    pub(super) const ALL: [Self; 3] = [Self::Busy, Self::Quiet, Self::Idle];
}

impl Stop {
    pub(super) const ALL: [Self; 2] = [Self::Clean, Self::Kill];
}

impl Reboot {
    pub(super) const ALL: [Self; 3] = [Self::None, Self::Victim, Self::All];
}

impl Start {
    /// All orders in which a stopped broker can start.
    pub(super) const ALL: [Self; 4] = [Self::First, Self::Together, Self::Last, Self::Alone];
}

/// One run of a cluster with damaged volumes.
#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) brokers: usize,
    /// Whether the brokers have an object store, and their topics are tiered.
    pub(super) has_bucket: bool,
    pub(super) stop: Stop,
    pub(super) reboot: Reboot,
    /// The damaged broker. Broker 0 is the last leader, and the last one to stop.
    pub(super) victim: i32,
    /// The number of damaged brokers: the victim, and those with the next ids.
    pub(super) victims: usize,
    pub(super) places: Places,
    pub(super) start: Start,
    pub(super) load: Load,
    pub(super) has_scrubber: bool,
    /// Chooses among the files of a target, and the position of the damage.
    pub(super) seed: u64,
    /// Targets as [`super::files::targets`] names them, or else only objects. At most one is in each partition.
    pub(super) damages: Vec<(String, Damage)>,
}

impl Case {
    pub(super) fn victim_ids(&self) -> Vec<i32> {
        (self.victim..).take(self.victims).map(|id| id % self.brokers as i32).collect()
    }

    /// Whether the sweep plays an administrator who gives up the records of which no copy is left.
    pub(super) fn is_attended(&self) -> bool {
        self.start == Start::Running || self.places != Places::Single
    }
}

impl Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            brokers,
            has_bucket,
            stop,
            reboot,
            victim,
            victims,
            places,
            start,
            load,
            has_scrubber,
            seed,
            damages,
        } = self;
        let choices = format!("stop={stop:?} reboot={reboot:?} victim={victim} start={start:?}").to_lowercase();
        write!(formatter, "brokers={brokers} bucket={has_bucket} {choices} scrubber={has_scrubber} seed={seed}")?;
        if self.is_attended() {
            formatter.write_str(&format!(" victims={victims} places={places:?} load={load:?}").to_lowercase())?;
        }
        damages.iter().try_for_each(|(target, damage)| write!(formatter, " {target}:{damage:?}"))
    }
}

impl FromStr for Case {
    type Err = anyhow::Error;

    /// Parses what [`Display`] writes. Words that are left out have the values of the simplest case.
    fn from_str(text: &str) -> Result<Self> {
        let mut case = Self {
            brokers: 1,
            has_bucket: false,
            stop: Stop::Clean,
            reboot: Reboot::None,
            victim: 0,
            victims: 1,
            places: Places::Single,
            load: Load::Quiet,
            start: Start::Together,
            has_scrubber: true,
            seed: 0,
            damages: Vec::new(),
        };
        for word in text.split_whitespace() {
            match (word.split_once('='), word.rsplit_once(':')) {
                (Some(("brokers", value)), _) => case.brokers = value.parse()?,
                (Some(("bucket", value)), _) => case.has_bucket = value.parse()?,
                (Some(("stop", value)), _) => case.stop = named(&Stop::ALL, value)?,
                (Some(("reboot", value)), _) => case.reboot = named(&Reboot::ALL, value)?,
                (Some(("victim", value)), _) => case.victim = value.parse()?,
                (Some(("victims", value)), _) => case.victims = value.parse()?,
                (Some(("places", value)), _) => {
                    case.places = named(&[Places::Single, Places::Same, Places::Different], value)?;
                }
                (Some(("load", value)), _) => case.load = named(&Load::ALL, value)?,
                (Some(("start", "running")), _) => case.start = Start::Running,
                (Some(("start", value)), _) => case.start = named(&Start::ALL, value)?,
                (Some(("scrubber", value)), _) => case.has_scrubber = value.parse()?,
                (Some(("seed", value)), _) => case.seed = value.parse()?,
                (_, Some((target, damage))) => case.damages.push((target.to_owned(), named(&Damage::ALL, damage)?)),
                _ => bail!("{word:?} is neither a known NAME=VALUE nor TARGET:DAMAGE"),
            }
        }
        Ok(case)
    }
}

fn named<T: Copy + Debug>(choices: &[T], name: &str) -> Result<T> {
    let found = choices.iter().find(|choice| format!("{choice:?}").eq_ignore_ascii_case(name));
    found.copied().with_context(|| format!("{name:?} is none of {choices:?}"))
}
