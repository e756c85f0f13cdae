// SPDX-License-Identifier: Apache-2.0
//! The lines of the log, and what floods and a blocked output do to them.
use std::net::IpAddr;

use odradek_model::{Account, MonotonicTime, Principal};
use serde_json::{Value, json};

use crate::{
    Activity, AuditLog, Caller, ChangeList, ChangeResult, EventType, Fields, MAX_LINE_BYTES, NotAdmitted, Now, Origin,
};

const TABLE_BYTES: usize = 4 << 20;
const HOUR_MS: i64 = 3_600_000;

fn at(ms: i64) -> Now {
    Now { wall_ms: 1_798_967_527_000 + ms, monotonic: MonotonicTime(ms) }
}

struct User {
    principal: Principal,
    account: Account,
    address: IpAddr,
}

impl User {
    fn new(name: &str) -> Self {
        Self { principal: Principal::user(name), account: Account::user(name), address: [10, 1, 4, 7].into() }
    }

    fn caller(&self) -> Caller<'_> {
        let (principal, address) = (Some(&self.principal), self.address);
        Caller { principal, address, client_id: "", token_subject: None, token_id: None, pod: None, via: None }
    }

    /// Returns the throttle.
    fn read(&self, log: &mut AuditLog<Account>, name: &str, now_ms: i64) -> i64 {
        let activity = Activity { kind: EventType::Read, action: "Fetch", resource: "topic", name };
        if log.count_use(&self.caller(), &activity, 100) {
            return 0;
        }
        log.record_use(&self.account, &self.caller(), &activity, 100, at(now_ms))
    }

    /// Commits for a new group, and ignores the throttle.
    fn commit(&self, log: &mut AuditLog<Account>, name: &str, now_ms: i64) {
        let activity = Activity { kind: EventType::Commit, action: "OffsetCommit", resource: "group", name };
        log.record_use(&self.account, &self.caller(), &activity, 0, at(now_ms));
    }

    fn deny(&self, log: &mut AuditLog<Account>, name: &str, now_ms: i64) {
        let activity = Activity { kind: EventType::Denied, action: "Fetch", resource: "topic", name };
        log.record_refusal(&self.account, &self.caller(), &activity, Fields::default, at(now_ms));
    }

    /// Begins and finishes the deletion of as many topics.
    fn delete(&self, log: &mut AuditLog<Account>, topics: usize, now_ms: i64) -> Result<(), NotAdmitted> {
        let mut list = ChangeList::default();
        for _ in 0..topics {
            list.push(Fields::default().text("action", "DeleteTopics").text("name", "pay.old"));
        }
        let is_operator = self.principal.name == "operator";
        let begun = log.begin(&self.account, is_operator, &self.caller(), &mut list, at(now_ms))?;
        log.finish(begun.changes, |_| ChangeResult::Ok, Vec::new(), at(now_ms));
        Ok(())
    }
}

/// A log whose line `start` is taken.
fn log() -> AuditLog<Account> {
    let mut log = AuditLog::new(Origin { cluster: "c", broker: 2, run: 0x5f1c }, Fields::default(), TABLE_BYTES, at(0));
    assert_eq!(lines(&mut log)[0]["type"], "start");
    log
}

fn lines(log: &mut AuditLog<Account>) -> Vec<Value> {
    let text: String = std::iter::from_fn(|| log.take(4096, 0)).map(|batch| batch.text).collect();
    assert!(!log.has_lines());
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn count(lines: &[Value], kind: &str) -> u64 {
    lines.iter().filter(|line| line["type"] == kind).map(|line| line["count"].as_u64().unwrap()).sum()
}

#[test]
fn a_change_has_a_line_before_it_and_one_with_its_result() {
    let mut log = log();
    User::new("alice").delete(&mut log, 1, 0).unwrap();
    let line = |seq: u64, result: &str| {
        json!({
            "audit": 1, "time": "2027-01-03T09:12:07.000Z", "cluster": "c", "broker": 2, "run": "00005f1c", "seq": seq,
            "type": "change", "action": "DeleteTopics", "name": "pay.old", "principal": "User:alice", "address": "10.1.4.7",
            "result": result,
        })
    };
    assert_eq!(lines(&mut log), [line(2, "begun"), line(3, "ok")]);
}

#[test]
fn hostile_texts_are_escaped_and_cut() {
    for character in ['"', '\\', '\n', '\u{1b}', '\u{2028}', 'é', '🦀'] {
        let (mut log, text) = (log(), character.to_string().repeat(10_000));
        let user = User::new(&text);
        let long = Some(text.as_str());
        let caller =
            Caller { client_id: &text, token_subject: long, token_id: long, pod: long, via: long, ..user.caller() };
        let mut list = ChangeList::default();
        list.push(
            ["a", "b", "c", "d", "e", "f", "g", "h"].iter().fold(Fields::default(), |all, name| all.text(name, &text)),
        );
        log.begin(&user.account, false, &caller, &mut list, at(0)).unwrap();
        let line = log.take(0, 0).unwrap().text;
        assert!(line.len() <= MAX_LINE_BYTES && !line.trim_end().contains(['\n', '\u{1b}', '\u{2028}']));
        let value = serde_json::from_str::<Value>(&line).unwrap()["via"].as_str().unwrap().to_owned();
        assert!(text.starts_with(value.strip_suffix('…').unwrap()), "{value}");
    }
}

#[test]
fn the_first_read_is_logged_at_once_and_the_others_each_hour() {
    let (mut log, alice) = (log(), User::new("alice"));
    for _ in 0..5 {
        alice.read(&mut log, "pay", 0);
    }
    let first = lines(&mut log);
    assert_eq!((first.len(), &first[0]["name"], &first[0]["bytes"]), (1, &json!("pay"), &json!(100)));
    log.tick(at(HOUR_MS - 1));
    assert!(!log.has_lines());
    log.tick(at(HOUR_MS));
    let rest = lines(&mut log);
    assert_eq!((rest.len(), &rest[0]["count"], &rest[0]["bytes"]), (1, &json!(4), &json!(400)));
    alice.read(&mut log, "pay", HOUR_MS);
    log.stop(at(HOUR_MS));
    let last = lines(&mut log);
    assert_eq!((count(&last, "read"), &last[1]["type"]), (1, &json!("stop")));
}

#[test]
fn a_flood_of_reads_is_throttled_and_hides_no_read() {
    let (mut log, mallory, mut all, mut throttle) = (log(), User::new("mallory"), Vec::new(), 0);
    for topic in 0..30_000 {
        let name = if topic == 25_000 { "payroll".to_owned() } else { format!("t{topic}") };
        throttle = mallory.read(&mut log, &name, 0);
        all.extend(lines(&mut log));
    }
    assert!(throttle > 60_000, "{throttle}");
    assert!(all.iter().any(|line| line["name"] == "payroll"));
    assert_eq!((count(&all, "read"), log.losses()), (30_000, 0));
    assert_eq!(User::new("alice").read(&mut log, "pay", 0), 0);
    assert_eq!(count(&lines(&mut log), "read"), 1);
}

#[test]
fn an_account_with_many_pods_and_topics_is_not_throttled() {
    let (mut log, mut shop, mut all) = (log(), User::new("shop"), Vec::new());
    for round in 0..3 {
        for pod in 0..200 {
            shop.address = [10, 0, 0, pod].into();
            for topic in 0..200 {
                assert_eq!(shop.read(&mut log, &format!("t{topic}"), round), 0);
            }
            all.extend(lines(&mut log));
        }
    }
    log.stop(at(3));
    all.extend(lines(&mut log));
    assert!(all.len() < 10_000, "{}", all.len());
    assert_eq!(count(&all, "read"), 3 * 200 * 200);
}

#[test]
fn with_a_blocked_output_each_read_is_counted_or_reported_as_lost() {
    let (mut log, mallory, alice) = (log(), User::new("mallory"), User::new("alice"));
    for topic in 0..50_000 {
        mallory.read(&mut log, &format!("t{topic}"), 0);
    }
    alice.read(&mut log, "pay", 0);
    alice.delete(&mut log, 1, 0).unwrap();
    log.stop(at(0));
    let all = lines(&mut log);
    assert_eq!([&all[0]["result"], &all[1]["result"]], ["begun", "ok"], "changes go first");
    assert!(all.iter().any(|line| line["type"] == "read" && line["principal"] == "User:alice"));
    assert!(log.losses() > 0);
    assert_eq!((count(&all, "read") + log.losses(), count(&all, "gap")), (50_001, log.losses()));
    assert!(all.iter().zip(2..).all(|(line, seq)| line["seq"] == seq));
}

#[test]
fn refusals_beyond_their_rate_are_only_counted() {
    let mut log = log();
    for user in 0..10_000 {
        let user = User::new(&format!("u{user}"));
        for topic in 0..if user.principal.name == "u0" { 1000 } else { 1 } {
            user.deny(&mut log, &format!("t{topic}"), 0);
        }
    }
    let mut all = lines(&mut log);
    assert_eq!(all.len(), 100);
    assert_eq!(all.iter().filter(|line| line["principal"] == "User:u0").count(), 10);
    log.tick(at(60_000));
    all.extend(lines(&mut log));
    assert_eq!(count(&all, "denied"), 1000 + 9999);
    assert!(all.iter().any(|line| line["principal"] == "User:u0" && line["count"] == 990));
}

#[test]
fn only_the_operator_may_exceed_the_rate_of_changes() {
    let (mut log, mallory) = (log(), User::new("mallory"));
    mallory.delete(&mut log, 10_000, 0).unwrap();
    lines(&mut log);
    assert_eq!(mallory.delete(&mut log, 1, 0), Err(NotAdmitted::TooFast(10)));
    assert_eq!(User::new("alice").delete(&mut log, 1, 0), Ok(()));
    assert_eq!(mallory.delete(&mut log, 1, 10), Ok(()));
    for _ in 0..3 {
        User::new("operator").delete(&mut log, 10_000, 0).unwrap();
        lines(&mut log);
    }
    assert_eq!(User::new("operator").delete(&mut log, 100_000, 0), Err(NotAdmitted::TooLong));
}

#[test]
fn many_accounts_share_one_rate_of_changes_but_cannot_stop_another_account() {
    let (mut log, alice, mut written) = (log(), User::new("alice"), 0);
    let tenant: Vec<User> = (0..20).map(|number| User::new(&format!("tenant-{number}"))).collect();
    for now_ms in (0..=100_000).step_by(1000) {
        for (user, topics) in tenant.iter().flat_map(|user| [1000, 100, 1].map(|topics| (user, topics))) {
            written += user.delete(&mut log, topics, now_ms).map_or(0, |()| 2 * topics);
            while log.take(usize::MAX, 0).is_some() {}
        }
        // She always comes last, when the tenant has taken all that it can get.
        assert_eq!(alice.delete(&mut log, if now_ms == 0 { 200 } else { 2 }, now_ms), Ok(()));
    }
    // The shared rate, one request beyond it, and the reserves.
    assert!((30_000..=30_000 + 100 * 125 + 2000 + 20 * (400 + 100 * 5)).contains(&written), "{written}");
    assert!(matches!(alice.delete(&mut log, 1000, 100_000), Err(NotAdmitted::Busy(_))));
    assert_eq!(User::new("operator").delete(&mut log, 1000, 100_000), Ok(()));
    assert_eq!(alice.delete(&mut log, 1000, 120_000), Ok(()));
}

#[test]
fn reads_beyond_the_shared_rate_are_counted_or_reported_as_lost() {
    let (mut log, mut all) = (log(), Vec::new());
    let tenant: Vec<User> = (0..10).map(|number| User::new(&format!("tenant-{number}"))).collect();
    for topic in 0..6000 {
        for user in &tenant {
            user.read(&mut log, &format!("t{topic}"), 0);
        }
        all.extend(lines(&mut log));
    }
    assert!(all.len() <= 30_000 + 10 * 400 + 1, "only one of them may be a gap: {}", all.len());
    assert_eq!(User::new("alice").read(&mut log, "pay", 0), 0);
    assert_eq!(lines(&mut log)[0]["name"], "pay");
    log.tick(at(60_000));
    all.extend(lines(&mut log));
    assert!(log.losses() > 0);
    assert_eq!(count(&all, "gap"), log.losses());
    log.stop(at(60_000));
    all.extend(lines(&mut log));
    assert_eq!(count(&all, "read") + count(&all, "gap"), 60_000);
}

#[test]
fn an_account_cannot_hide_its_read_in_a_flood_of_commits() {
    let (mut log, mallory, mut all) = (log(), User::new("mallory"), Vec::new());
    for group in 0..50_000 {
        mallory.commit(&mut log, &format!("g{group}"), 0);
        if group == 35_000 {
            mallory.read(&mut log, "payroll", 0);
        }
        all.extend(lines(&mut log));
    }
    assert!(count(&all, "commit") <= 30_000 + 400);
    assert!(all.iter().any(|line| line["name"] == "payroll"));
}

#[test]
fn changes_that_are_not_written_use_up_only_their_own_allowance() {
    let (mut log, mallory) = (log(), User::new("mallory"));
    let mut hours = 0..;
    let refusal = hours.find_map(|hour| mallory.delete(&mut log, 1000, hour * HOUR_MS).err());
    assert_eq!(refusal, Some(NotAdmitted::Full));
    assert_eq!(User::new("alice").delete(&mut log, 1000, hours.start * HOUR_MS), Ok(()));
    lines(&mut log);
    assert_eq!(mallory.delete(&mut log, 20_000, hours.start * HOUR_MS), Ok(()));
}
