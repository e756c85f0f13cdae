// SPDX-License-Identifier: Apache-2.0
//! Logs each change with its caller, in the format of the brokers' audit log. The brokers see only the registry's own account.
//!
//! Each change has a line `begun`, which is written before the change is executed, and a line with its result. A thread of its
//! own writes the lines, so a blocked output stops only changes. No line contains the text of a schema.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::time::Duration;

use odradek_registry::{Command, Error, ErrorCode, Level, Reply, VersionSelector};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::options::AuditOutput;
use crate::writer::MAX_WRITES;

/// The field `service`, which stands in place of a broker's id.
const SERVICE: &str = "schema-registry";
/// How long a change waits for its first line, as at a broker.
const BEGUN_TIMEOUT: Duration = Duration::from_secs(5);
/// Both lines of each running write. A line has less than 3 KiB, since only four of its texts can be long.
const MAX_LINES: usize = 2 * MAX_WRITES;
/// The longest text after escaping, as at a broker.
const MAX_TEXT_BYTES: usize = 400;

/// The sender of a request.
pub(crate) struct Author<'a> {
    /// `None` without a login.
    pub(crate) user: Option<&'a str>,
    pub(crate) address: IpAddr,
    pub(crate) forwarded_for: Option<IpAddr>,
    /// For whom the caller says that it acts.
    pub(crate) via: Option<&'a str>,
}

impl Author<'_> {
    /// The field `via`. The forwarding instance's statement comes first, so that a long text cannot push it out.
    fn via(&self) -> Option<String> {
        let forwarded = self.forwarded_for.map(|address| format!("{SERVICE} {address}"));
        forwarded.into_iter().chain(self.via.map(str::to_owned)).reduce(|first, second| format!("{first}, {second}"))
    }
}

/// A line that waits for the thread.
struct Line {
    time: jiff::Timestamp,
    fields: Fields,
    /// Is notified if the output has accepted the line.
    written: Option<oneshot::Sender<()>>,
}

/// The handle of the thread, which ends when this is dropped.
pub(crate) struct Audit(mpsc::Sender<Line>);

impl Audit {
    pub(crate) fn start(output: AuditOutput) -> io::Result<Self> {
        Self::start_with(move |line| match output {
            AuditOutput::StandardOutput => io::stdout().write_all(format!("{line}\n").as_bytes()),
            AuditOutput::Log => {
                tracing::info!("{line}");
                Ok(())
            }
        })
    }

    fn start_with(mut write: impl FnMut(&str) -> io::Result<()> + Send + 'static) -> io::Result<Self> {
        let (sender, mut lines) = mpsc::channel(MAX_LINES);
        let run = RandomState::new().hash_one(()) as u32;
        std::thread::Builder::new().name("registry-audit".to_owned()).spawn(move || {
            let mut is_failing = false;
            for (seq, Line { time, fields, written }) in (1_u64..).zip(std::iter::from_fn(|| lines.blocking_recv())) {
                let origin = format!(r#""time":"{time:.3}","service":"{SERVICE}","run":"{run:08x}","seq":{seq}"#);
                let outcome = write(&format!(r#"{{"audit":1,{origin},"type":"change"{}}}"#, fields.0));
                match (&outcome, written) {
                    (Ok(()), Some(written)) => _ = written.send(()),
                    (Err(error), _) if !is_failing => {
                        tracing::warn!(%error, "cannot write the audit log; changes of schemas are refused");
                    }
                    _ => {}
                }
                is_failing = outcome.is_err();
            }
        })?;
        Ok(Self(sender))
    }

    /// Returns when the line `begun` is written. After an error the command must not be executed.
    pub(crate) async fn begin(&self, command: &Command, author: Author<'_>) -> Result<OpenChange, Error> {
        let fields = describe(command)
            .text("principal", &format!("User:{}", author.user.unwrap_or("ANONYMOUS")))
            .text("address", &author.address.to_string())
            .optional_text("via", author.via().as_deref());
        self.begin_until(fields, Instant::now() + BEGUN_TIMEOUT).await.ok_or_else(|| {
            let message = "The registry cannot write its audit log, so nothing was changed. Try again, or check what reads \
                           its standard output.";
            Error::new(ErrorCode::Store, message)
        })
    }

    async fn begin_until(&self, fields: Fields, deadline: Instant) -> Option<OpenChange> {
        // The room for the result comes first, so that no result is ever dropped.
        let room = timeout_at(deadline, self.0.clone().reserve_owned()).await.ok()?.ok()?;
        let first = timeout_at(deadline, self.0.reserve()).await.ok()?.ok()?;
        let (written, is_written) = oneshot::channel();
        let begun = fields.clone().text("result", "begun");
        first.send(Line { time: jiff::Timestamp::now(), fields: begun, written: Some(written) });
        let result = Fields::default().text("result", "failed").text("error", "AuditLogUnavailable");
        let mut change = OpenChange { room: Some(room), fields, result };
        timeout_at(deadline, is_written).await.ok()?.ok()?;
        change.result = Fields::default().text("result", "unknown");
        Some(change)
    }
}

/// A change whose first line is queued. Dropping it queues the result, which is `unknown` if the caller has disconnected.
pub(crate) struct OpenChange {
    /// `None` only during the drop.
    room: Option<mpsc::OwnedPermit<Line>>,
    fields: Fields,
    result: Fields,
}

impl OpenChange {
    pub(crate) fn finish(mut self, outcome: &Result<Reply, Error>) {
        let result = |name| Fields::default().text("result", name);
        self.result = match outcome {
            Ok(Reply::Registered(new)) => result("ok").number("version", new.version).number("schemaId", new.id),
            Ok(Reply::Done(_)) => result("ok"),
            Ok(Reply::Stale) => result("failed").text("error", "SubjectChanged"),
            Err(Error { code, .. }) => {
                let may_have_effect = matches!(code, ErrorCode::Store | ErrorCode::Timeout);
                result(if may_have_effect { "unknown" } else { "failed" }).text("error", &format!("{code:?}"))
            }
        };
    }
}

impl Drop for OpenChange {
    fn drop(&mut self) {
        if let Some(room) = self.room.take() {
            let fields = Fields(std::mem::take(&mut self.fields.0) + &self.result.0);
            room.send(Line { time: jiff::Timestamp::now(), fields, written: None });
        }
    }
}

/// The action, the subject and the details. A configuration can contain rules and metadata, which are left out.
fn describe(command: &Command) -> Fields {
    let name = command.subject().to_string();
    let action = |action| Fields::default().text("action", action).text("resource", "subject").text("name", &name);
    match command {
        Command::Register(_) => action("RegisterSchema"),
        Command::DeleteVersion { version, permanent, .. } => {
            let fields = action("DeleteVersion").flag("permanent", *permanent);
            match version {
                VersionSelector::Latest => fields.flag("latest", true),
                VersionSelector::Number(number) => fields.number("version", *number),
            }
        }
        Command::DeleteSubject { permanent, .. } => action("DeleteSubject").flag("permanent", *permanent),
        Command::SetConfig { config, .. } => action("SetConfig")
            .optional_text("compatibility", config.level().map(Level::name))
            .optional_text("alias", config.alias()),
        Command::DeleteConfig { .. } => action("DeleteConfig"),
        Command::SetMode { mode, force, .. } => action("SetMode").text("mode", mode.name()).flag("force", *force),
        Command::ClearMode { .. } => action("DeleteMode"),
        Command::DeleteMode { recursive, .. } => action("DeleteMode").flag("recursive", *recursive),
        Command::DeleteContext { .. } => action("DeleteContext"),
    }
}

/// Members of a JSON object, each with a comma before it.
#[derive(Clone, Default)]
struct Fields(String);

impl Fields {
    /// Cuts a long text, and ends it with an ellipsis.
    fn text(mut self, name: &str, value: &str) -> Self {
        let mut escaped = String::new();
        for character in value.chars() {
            if escaped.len() >= MAX_TEXT_BYTES {
                escaped.push('…');
                break;
            }
            match character {
                '"' | '\\' => escaped.extend(['\\', character]),
                // Terminals act on control characters, and some collectors end a line at the two separators.
                _ if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') => {
                    _ = write!(escaped, "\\u{:04x}", u32::from(character));
                }
                _ => escaped.push(character),
            }
        }
        _ = write!(self.0, r#","{name}":"{escaped}""#);
        self
    }

    fn optional_text(self, name: &str, value: Option<&str>) -> Self {
        value.into_iter().fold(self, |fields, value| fields.text(name, value))
    }

    fn number(mut self, name: &str, value: i32) -> Self {
        _ = write!(self.0, r#","{name}":{value}"#);
        self
    }

    /// Leaves out a flag that is not set.
    fn flag(mut self, name: &str, is_set: bool) -> Self {
        if is_set {
            _ = write!(self.0, r#","{name}":true"#);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn a_change_does_not_begin_while_the_output_blocks_and_each_begun_line_gets_a_result() {
        // Each write blocks until the test receives its line.
        let (output, lines) = std::sync::mpsc::sync_channel(0);
        let audit = Audit::start_with(move |line| output.send(line.to_owned()).map_err(io::Error::other)).unwrap();
        let begin = |wait| audit.begin_until(Fields::default(), Instant::now() + wait);
        for _ in 0..MAX_LINES {
            assert!(begin(Duration::ZERO).await.is_none());
        }
        let reader = std::thread::spawn(move || lines.iter().collect::<Vec<String>>());
        drop(begin(Duration::from_mins(1)).await.unwrap());
        drop(audit);
        let lines = reader.join().unwrap();
        let results: Vec<_> = lines.iter().map(|line| line.parse::<Value>().unwrap()["result"].take()).collect();
        let (refused, abandoned) = results.split_at(results.len() - 2);
        assert!((2..=MAX_LINES + 2).contains(&refused.len()), "{} lines were queued", refused.len());
        assert!(refused.chunks(2).all(|pair| pair == ["begun", "failed"]) && abandoned == ["begun", "unknown"]);
    }

    #[tokio::test]
    async fn a_change_does_not_begin_if_the_output_is_closed() {
        let audit = Audit::start_with(|_| Err(io::ErrorKind::BrokenPipe.into())).unwrap();
        assert!(audit.begin_until(Fields::default(), Instant::now() + Duration::from_mins(1)).await.is_none());
    }

    #[test]
    fn a_text_cannot_forge_a_line_and_is_cut() {
        let hostile = "\"}\n{\\\u{9b}\u{2028}ö";
        let line = format!(r#"{{"audit":1{}}}"#, Fields::default().text("a", hostile).text("b", &"\n".repeat(9999)).0);
        assert!(line.len() < 2 * MAX_TEXT_BYTES && !line.contains(['\n', '\u{9b}', '\u{2028}']), "{line}");
        assert_eq!(line.parse::<Value>().unwrap()["a"], hostile);
    }
}
