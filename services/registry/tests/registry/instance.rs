// SPDX-License-Identifier: Apache-2.0
//! One registry with its log, and a format whose schemas are sets of letters.

use std::collections::BTreeSet;

use odradek_model::Account;
use odradek_registry::{
    Action, Command, ConfigUpdate, Deleted, Direction, Error, Formats, Leader, Mode, Prepared, Producer, Record, Reply,
    Resolved, SchemaRequest, Store, Subject, VersionSelector,
};
use serde_json::{Value, json};

/// A schema reads another if it has all its letters, with those of the references. Spaces are not canonical.
pub(crate) struct Letters;

fn letters(resolved: &Resolved) -> BTreeSet<char> {
    let schemas = resolved.dependencies.iter().map(|(_, schema)| schema).chain([&resolved.schema]);
    schemas.flat_map(|schema| schema.text.trim().chars()).collect()
}

impl Formats for Letters {
    fn canonical_text(&mut self, new: &Resolved, normalize: bool) -> Result<String, Error> {
        Ok(if normalize { letters(new).into_iter().collect() } else { new.schema.text.trim().to_owned() })
    }

    fn is_same(&mut self, new: &Resolved, stored: &Resolved, _: bool) -> Result<bool, Error> {
        Ok(letters(new) == letters(stored))
    }

    fn incompatibilities(
        &mut self,
        new: &Resolved,
        old: &Resolved,
        direction: Direction,
    ) -> Result<Vec<String>, Error> {
        let (reader, writer) = if direction == Direction::Backward { (new, old) } else { (old, new) };
        Ok(letters(writer).difference(&letters(reader)).map(|letter| format!("lacks {letter}")).collect())
    }
}

pub(crate) fn subject(name: &str) -> Subject {
    Subject::parse(name).unwrap()
}

/// The request with this body, or with only this text.
pub(crate) fn request(body: impl Into<Value>) -> Result<SchemaRequest, u32> {
    let body = body.into();
    let body = if body.is_string() { json!({"schema": body}) } else { body };
    code(SchemaRequest::parse(body.to_string().as_bytes(), false))
}

pub(crate) fn referring(text: &str, target: &str, version: i32) -> Value {
    json!({"schema": text, "references": [{"name": target, "subject": target, "version": version}]})
}

pub(crate) fn code<T>(result: Result<T, Error>) -> Result<T, u32> {
    result.map_err(|error| error.code.number())
}

#[derive(Default)]
pub(crate) struct Instance {
    pub(crate) store: Store,
    pub(crate) log: Vec<Record>,
    /// Sends the commands.
    pub(crate) account: Account,
    /// The producer id that the brokers allocate next.
    pub(crate) next_producer_id: i64,
    pub(crate) leader: Leader,
}

impl Instance {
    pub(crate) fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.store
                .apply_for(&record.account, self.store.next_offset(), 7, &record.key, record.value.as_deref())
                .unwrap();
            self.log.push(record);
        }
    }

    /// A new instance after a compaction that has also removed the tombstones.
    pub(crate) fn compacted(&self) -> Self {
        let mut keys = BTreeSet::new();
        let kept: Vec<_> =
            self.log.iter().rev().filter(|record| keys.insert(&record.key) && record.value.is_some()).collect();
        let mut instance = Self::default();
        instance.append(kept.iter().rev().copied().cloned());
        instance
    }

    pub(crate) fn run(&mut self, command: Command) -> Result<Reply, u32> {
        self.leader.elect();
        self.leader.submit_for(self.account.clone(), 0, command, 0);
        loop {
            match self.leader.poll(&self.store, 0).unwrap() {
                Action::InitProducerId { .. } => self.leader.on_producer(Ok(Producer { id: 1, epoch: 0 }), 0),
                Action::AllocateProducerId => self.leader.on_allocated_id(Ok(self.next_producer_id), 0),
                Action::Append { records, .. } => {
                    self.leader.on_append(Ok(self.store.next_offset()), 0);
                    self.append(records);
                }
                Action::Reply { result, .. } => return code(result),
                Action::StepDown => panic!("the only leader is fenced"),
            }
        }
    }

    pub(crate) fn change(&mut self, command: Command) -> Result<Value, u32> {
        let Reply::Done(body) = self.run(command)? else { panic!("no body") };
        Ok(body)
    }

    /// The id and the version.
    pub(crate) fn register(&mut self, name: &str, body: impl Into<Value>) -> Result<(i32, i32), u32> {
        let reply = match code(self.store.prepare(&subject(name), &request(body)?, &mut Letters))? {
            Prepared::Existing(version) => Reply::Registered(version),
            Prepared::Write(command) => self.run(command)?,
        };
        let Reply::Registered(version) = reply else { panic!("{reply:?}") };
        assert_eq!(
            self.store.version(&version.subject, VersionSelector::Number(version.version), Deleted::Exclude),
            Ok(&version)
        );
        Ok((version.id, version.version))
    }

    pub(crate) fn delete(&mut self, name: &str, permanent: bool) -> Result<Value, u32> {
        self.change(Command::DeleteSubject { subject: subject(name), permanent })
    }

    pub(crate) fn delete_version(&mut self, name: &str, version: &str, permanent: bool) -> Result<Value, u32> {
        let version = code(VersionSelector::parse(version))?;
        self.change(Command::DeleteVersion { subject: subject(name), version, permanent })
    }

    pub(crate) fn configure(&mut self, name: &str, body: &Value) -> Result<Value, u32> {
        let config = code(ConfigUpdate::parse(body.to_string().as_bytes()))?;
        self.change(Command::SetConfig { subject: subject(name), config })
    }

    pub(crate) fn set_mode(&mut self, name: &str, mode: Mode, force: bool) -> Result<Value, u32> {
        self.change(Command::SetMode { subject: subject(name), mode, force })
    }

    pub(crate) fn subjects(&self, prefix: &str, deleted: Deleted) -> String {
        self.store.subjects(prefix, deleted).iter().map(Subject::to_string).collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn text(&self, id: i32, hint: &str) -> Result<&str, u32> {
        Ok(&code(self.store.by_id(id, &subject(hint)))?[0].schema.text)
    }

    pub(crate) fn latest(&self, name: &str) -> Value {
        self.store.version(&subject(name), VersionSelector::Latest, Deleted::Exclude).unwrap().to_json().into()
    }
}
