// SPDX-License-Identifier: Apache-2.0
//! Renders the state of a resource as text for people. Problems are shown at the top and at the bottom, where readers
//! look first. Does no I/O.
use std::cmp::Reverse;
use std::fmt::Write as _;

use jiff::Timestamp;
use odradek_crds::Kind;

use super::page::{BOLD, Format, Health, PLAIN, Page, number};
use super::summary::{NOT_OBSERVED, Summary};
use super::{brokers, tables};
use crate::kubectl::resource::{Automatic, Preview, Rebalance, Rollout};
use crate::output::{duration, size};

/// Length of the bars that show progress.
const BAR: i64 = 20;
/// Column of the bars, and of the text below them.
const BAR_COLUMN: usize = 13;
/// Brokers whose load is listed, beginning with the busiest. The JSON output lists all.
const SHOWN_LOADS: usize = 12;

/// Shows the operator, which could be the reason why a change is not processed.
pub(crate) const FIND_OPERATOR: &str = "kubectl get deployments -A -l app.kubernetes.io/name=odradek-operator";

/// Renders the state of a resource. Each line ends with a line feed.
pub(super) fn render(summary: &Summary, now: Timestamp, format: Format) -> String {
    let mut page = Page::new(now, format);
    headline(&mut page, summary);
    if !summary.brokers.is_empty() {
        page.end_line();
        brokers::write(&mut page, summary);
    }
    for (title, url) in [("Schema registry", &summary.schema_registry), ("REST proxy", &summary.rest_proxy)] {
        let Some(url) = url else { continue };
        page.end_line();
        page.wrapped(PLAIN, 0, &format!("{title}: {url}"));
    }
    tables::write(&mut page, summary);
    write_backup(&mut page, summary);
    let (rollout, rebalance) = (summary.running_rollout(), summary.running_rebalance());
    if rollout.is_some() || rebalance.is_some() {
        page.end_line();
    }
    if let Some(rollout) = rollout {
        write_rollout(&mut page, rollout, summary);
    }
    if let Some(rebalance) = rebalance {
        write_rebalance(&mut page, rebalance, summary);
    }
    if let Some(automatic) = summary.balancing() {
        write_balancing(&mut page, automatic);
    }
    problems(&mut page, summary, |type_| match type_ {
        "Ready" | "Restored" => true,
        "BrokersReady" => !summary.brokers.is_empty(),
        "RolloutComplete" => rollout.is_some(),
        // The condition may have another reason, such as moves that failed.
        "Balanced" => summary.rebalance.as_ref().is_some_and(|rebalance| {
            let condition = summary.conditions.iter().find(|condition| condition.type_ == "Balanced");
            condition
                .is_some_and(|condition| condition.reason == rebalance.state || rebalance.is_verdict(&condition.reason))
        }),
        _ => false,
    });
    page.into_text()
}

/// Renders a warning for a state that was read at this time, and could not be read again.
pub(super) fn outdated(error: &str, read_at: Timestamp, now: Timestamp, format: Format) -> String {
    let mut page = Page::new(now, format);
    let (mark, age) = (Health::Bad.mark(), duration(now.as_second() - read_at.as_second()));
    page.wrapped(Health::Bad.colour(), 0, &format!("{mark} This state is {age} old: {error}"));
    page.end_line();
    page.into_text()
}

fn headline(page: &mut Page, summary: &Summary) {
    let mut title = format!("{} {}", summary.kind, summary.name);
    if let Some(namespace) = &summary.namespace {
        let _ = write!(title, " in namespace {namespace}");
    }
    match (&summary.version, &summary.desired_version) {
        (Some(present), Some(desired)) if present != desired => {
            let _ = write!(title, ", version {present} -> {desired}");
        }
        (Some(version), _) | (None, Some(version)) => {
            let _ = write!(title, ", version {version}");
        }
        (None, None) => {}
    }
    match summary.kind {
        Kind::Cluster => title.extend(summary.desired_brokers.map(|desired| broker_counts(summary, desired))),
        Kind::Connect => title.extend(summary.workers_ready.iter().map(|workers| format!(", {workers} workers ready"))),
        Kind::Connector => {
            title.extend(summary.state.iter().map(|state| format!(", {state}")));
            title.extend(summary.tasks_running.iter().map(|tasks| format!(", {tasks} tasks running")));
        }
        Kind::Capture => title.extend(summary.tables_running.iter().map(|tables| format!(", {tables} tables running"))),
        Kind::Topic | Kind::Group | Kind::User | Kind::Team | Kind::Mirror => {}
    }
    page.wrapped(BOLD, 0, &title);

    let (health, state) = state(summary);
    let (mark, age) = (health.mark(), page.age_suffix(summary.since.as_deref()));
    if health == Health::Good {
        return page.wrapped(health.colour(), 0, &format!("{mark} {state}{age}"));
    }
    page.wrapped(health.colour(), 0, &format!("{mark} {state}: {}{age}", summary.reason));
    page.message(2, &summary.message);
    if !summary.observed {
        page.message(2, NOT_OBSERVED);
        page.message(2, "If this lasts, check whether the operator runs:");
        page.message(2, FIND_OPERATOR);
    }
}

fn broker_counts(summary: &Summary, desired: i64) -> String {
    let existing = i64::try_from(summary.brokers.len()).unwrap_or(i64::MAX);
    let ready = format!(", {} of {} brokers ready", summary.ready_brokers, existing.max(desired));
    if existing > desired { format!("{ready}, {desired} desired") } else { ready }
}

/// The state in words.
fn state(summary: &Summary) -> (Health, &'static str) {
    let is_stalled = summary.conditions.iter().any(|found| found.type_ == "Stalled" && found.status == "True");
    match (summary.ready, summary.available) {
        _ if summary.deleting => (Health::Pending, "Being deleted"),
        (Some(true), _) => (Health::Good, "Ready"),
        // A new Cluster has no version yet.
        (_, Some(false)) if summary.version.is_some() => (Health::Bad, "Not available"),
        (_, Some(true)) if is_stalled => (Health::Bad, "Available, but stalled"),
        _ if is_stalled => (Health::Bad, "Stalled"),
        (Some(false), Some(true)) => (Health::Pending, "Available, but not ready"),
        (None, Some(true)) => (Health::Pending, "Available"),
        (Some(false), _) => (Health::Pending, "Not ready yet"),
        (None, _) => (Health::Pending, "Unknown"),
    }
}

/// Writes the state of a restore, and what the backup protects.
fn write_backup(page: &mut Page, summary: &Summary) {
    let find = |type_: &str| summary.conditions.iter().find(|condition| condition.type_ == type_);
    if let Some(restored) = find("Restored") {
        let style = if matches!(&*restored.reason, "Blocked" | "Ignored") { Health::Bad.colour() } else { PLAIN };
        page.end_line();
        page.wrapped(style, 0, &format!("Restore: {}", restored.reason));
        page.message(2, &restored.message);
    }
    let Some(backed_up) = find("BackedUp") else { return };
    let backup = summary.backup.clone().unwrap_or_default();
    let point = backup.recovery_point.as_deref();
    let age = page.age_suffix(point);
    page.end_line();
    page.wrapped(PLAIN, 0, &format!("Backup: recovery point {}{age}", point.unwrap_or("unknown")));
    if backed_up.ok.is_none() {
        page.message(2, &backed_up.message);
    }
    if backup.unprotected_topic_count > 0 {
        let more = backup.unprotected_topic_count - backup.unprotected_topics.len() as i64;
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        page.message(2, &format!("Topics that are not protected: {}{more}", backup.unprotected_topics.join(", ")));
    }
}

/// The progress of a rollout in one line.
pub(crate) fn rollout_text(rollout: &Rollout) -> String {
    let Rollout { updated, total, reason, .. } = rollout;
    let mut text = format!("{reason}: {updated} of {total} brokers updated");
    if let Some(current) = rollout.current {
        let _ = write!(text, ", now broker {current}");
    }
    text
}

fn write_rollout(page: &mut Page, rollout: &Rollout, summary: &Summary) {
    progress(page, "Rollout", Some((rollout.updated, rollout.total)), Health::Pending, &rollout_text(rollout));
    condition_message(page, summary, "RolloutComplete");
}

/// What a planned rebalance would move. Later states still have the last preview.
fn preview(rebalance: &Rebalance) -> Option<&Preview> {
    rebalance.preview.as_ref().filter(|_| rebalance.state == "Planned")
}

fn bytes_left(rebalance: &Rebalance) -> Option<i64> {
    rebalance.bytes_remaining.or(preview(rebalance).and_then(|preview| preview.bytes))
}

fn known(value: Option<i64>) -> Option<i64> {
    value.filter(|value| *value > 0)
}

/// The progress of a rebalance in one line.
pub(crate) fn rebalance_text(rebalance: &Rebalance) -> String {
    let partitions = rebalance.partitions_remaining.or(preview(rebalance).and_then(|preview| preview.partitions));
    let facts = [
        known(partitions).map(|partitions| number(partitions, "partition")),
        known(bytes_left(rebalance)).map(size),
        known(rebalance.partitions_moving).map(|moving| format!("{moving} moving now")),
        known(rebalance.estimated_seconds).map(|seconds| format!("about {} left", duration(seconds))),
    ];
    let facts = facts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    if facts.is_empty() { rebalance.state.clone() } else { format!("{}: {facts}", rebalance.state) }
}

fn write_rebalance(page: &mut Page, rebalance: &Rebalance, summary: &Summary) {
    let health = if rebalance.state == "Blocked" { Health::Bad } else { Health::Pending };
    let copied =
        rebalance.bytes_total.zip(bytes_left(rebalance)).map(|(total, left)| (total.saturating_sub(left), total));
    progress(page, "Rebalance", copied, health, &rebalance_text(rebalance));
    match &rebalance.message {
        Some(message) => page.message(BAR_COLUMN, message),
        None => condition_message(page, summary, "Balanced"),
    }
    let Some(preview) = preview(rebalance) else { return };
    for moved in &preview.moves {
        page.line(BAR_COLUMN, moved);
    }
    let listed = i64::try_from(preview.moves.len()).unwrap_or(i64::MAX);
    if let Some(more) = known(preview.partitions.map(|all| all.saturating_sub(listed))) {
        page.line(BAR_COLUMN, &format!("and {more} more"));
    }
}

/// Writes the verdict of automatic balancing, the loads and the recent moves. An idle cluster needs none of them.
fn write_balancing(page: &mut Page, automatic: &Automatic) {
    let style = match &*automatic.reason {
        "Complete" if automatic.loads.is_empty() && automatic.moves.is_empty() => return,
        "Complete" | "Waiting" => PLAIN,
        "Moving" => Health::Pending.colour(),
        _ => Health::Bad.colour(),
    };
    page.end_line();
    page.wrapped(style, 0, &format!("Balancing: {}", automatic.reason));
    page.message(2, automatic.message.as_deref().unwrap_or_default());
    let mut brokers: Vec<_> = automatic.loads.iter().collect();
    brokers.sort_by_key(|broker| Reverse(broker.load_percent));
    let mut loads: Vec<String> =
        brokers.iter().filter_map(|broker| Some(format!("{} on broker {}", broker.multiple()?, broker.id))).collect();
    if loads.len() > SHOWN_LOADS {
        let more = loads.split_off(SHOWN_LOADS).len();
        loads.push(format!("and {more} more"));
    }
    if !loads.is_empty() {
        page.line(2, &format!("Load compared with the mean: {}", loads.join(", ")));
    }
    if !automatic.moves.is_empty() {
        page.line(2, "Recent moves:");
    }
    for moved in &automatic.moves {
        let age = page.age_suffix(moved.time.as_deref());
        page.line(4, &format!("{}{age}", moved.description));
    }
}

/// Writes a name, a bar for the done part of a total, and a text.
fn progress(page: &mut Page, name: &str, done: Option<(i64, i64)>, health: Health, text: &str) {
    page.put(BOLD, &format!("  {name:<9}"));
    page.put(PLAIN, "  ");
    let mut column = BAR_COLUMN;
    if let Some((done, total)) = done.filter(|(_, total)| *total > 0) {
        // Rounded down, so that it is full only at the end.
        let filled = done.clamp(0, total).saturating_mul(BAR) / total;
        let bar = |symbol: &str, length| symbol.repeat(usize::try_from(length).unwrap_or(0));
        page.put(health.colour(), &bar("█", filled));
        page.put(PLAIN, &(bar("░", BAR - filled) + "  "));
        column += usize::try_from(BAR).unwrap_or(0) + 2;
    }
    page.wrapped(health.colour(), column, text);
}

/// Writes the message of a condition below a bar.
fn condition_message(page: &mut Page, summary: &Summary, type_: &str) {
    if let Some(condition) = summary.conditions.iter().find(|condition| condition.type_ == type_) {
        page.message(BAR_COLUMN, &condition.message);
    }
}

/// Writes the conditions with a wrong status that the text does not show yet.
fn problems(page: &mut Page, summary: &Summary, is_shown: impl Fn(&str) -> bool) {
    // Several conditions can have the same cause.
    let mut causes = vec![(&summary.reason, &summary.message)];
    for condition in summary.conditions.iter().filter(|condition| condition.ok == Some(false)) {
        let cause = (&condition.reason, &condition.message);
        if is_shown(&condition.type_) || causes.contains(&cause) {
            continue;
        }
        if causes.len() == 1 {
            page.end_line();
        }
        causes.push(cause);
        let age = page.age_suffix(condition.since.as_deref());
        let title = format!("{} {}: {}{age}", Health::Bad.mark(), condition.type_, condition.reason);
        page.wrapped(Health::Bad.colour(), 0, &title);
        page.message(2, &condition.message);
    }
}
