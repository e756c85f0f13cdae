// SPDX-License-Identifier: Apache-2.0
//! The parts of an event, and their form as members of a JSON object.
use std::fmt::Write as _;
use std::net::IpAddr;

use odradek_model::{Principal, Timestamp};

/// Container runtimes split longer lines, after which a collector cannot parse them.
pub const MAX_LINE_BYTES: usize = 8 * 1024;
/// The longest text after escaping. It holds the name of any topic or user in ASCII.
pub const MAX_TEXT_BYTES: usize = 400;
/// A line consists of two [`Fields`], for the action and for the caller, and of less than 1 KiB for its origin and its result.
const MAX_FIELDS_BYTES: usize = (MAX_LINE_BYTES - 1024) / 2;
/// Ends a text that was cut.
const ELLIPSIS: char = '…';

/// The field `type` of a line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventType {
    /// A change of topics, settings, permissions or stored offsets.
    Change,
    /// A request that ACLs have denied.
    Denied,
    LoginFailed,
    Login,
    /// Records that were delivered to a client.
    Read,
    /// Records that a client has appended.
    Write,
    /// Offsets that a client has committed without being a member of the group.
    Commit,
    /// The first line of a run.
    Start,
    /// The last line of a run that ends cleanly.
    Stop,
    /// Events that were lost.
    Gap,
}

impl EventType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Denied => "denied",
            Self::LoginFailed => "loginFailed",
            Self::Login => "login",
            Self::Read => "read",
            Self::Write => "write",
            Self::Commit => "commit",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Gap => "gap",
        }
    }
}

/// The bytes that a text needs in a line. [`Fields::text`] cuts a text that needs more than [`MAX_TEXT_BYTES`].
pub fn escaped_len(text: &str) -> usize {
    let bytes = |character| match character {
        '"' | '\\' => 2,
        _ if is_written_as_number(character) => "\\u0000".len(),
        _ => character.len_utf8(),
    };
    text.chars().map(bytes).sum()
}

/// Terminals act on control characters, and some collectors end a line at the two separators.
fn is_written_as_number(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}')
}

/// Members of a JSON object, each with a comma before it. Names must not need escaping.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fields(String);

impl Fields {
    /// Adds a text, which is cut if it is long. Eight texts always fit.
    ///
    /// # Panics
    /// Panics if the fields no longer fit into a line.
    #[must_use]
    pub fn text(mut self, name: &str, value: &str) -> Self {
        _ = write!(self.0, ",\"{name}\":\"");
        let end = self.0.len() + MAX_TEXT_BYTES;
        for character in value.chars() {
            let before = self.0.len();
            match character {
                '"' | '\\' => self.0.extend(['\\', character]),
                _ if is_written_as_number(character) => {
                    _ = write!(self.0, "\\u{:04x}", u32::from(character));
                }
                _ => self.0.push(character),
            }
            if self.0.len() > end {
                self.0.truncate(before);
                self.0.push(ELLIPSIS);
                break;
            }
        }
        self.0.push('"');
        assert!(self.0.len() <= MAX_FIELDS_BYTES, "an event has too many texts");
        self
    }

    /// Adds a text if there is one.
    #[must_use]
    pub fn optional_text(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    /// Adds a whole number.
    #[must_use]
    pub fn number(mut self, name: &str, value: impl Into<i128>) -> Self {
        _ = write!(self.0, ",\"{name}\":{}", value.into());
        self
    }

    /// Adds a field with the value `true`.
    #[must_use]
    pub fn flag(mut self, name: &str) -> Self {
        _ = write!(self.0, ",\"{name}\":true");
        self
    }

    /// Adds a time in the form of RFC 3339, in UTC and with milliseconds.
    #[must_use]
    pub(crate) fn time(self, name: &str, time_ms: Timestamp) -> Self {
        let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
        self.text(name, &format!("{time:.3}"))
    }

    /// Adds other fields.
    #[must_use]
    pub fn and(mut self, other: &Self) -> Self {
        self.0.push_str(&other.0);
        self
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The client that has caused an event.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// `None` after a failed login with a name that no user has, since that name may be a password.
    pub principal: Option<&'a Principal>,
    pub address: IpAddr,
    /// Empty if the client has none.
    pub client_id: &'a str,
    /// The claim `sub` of the client's token, which stays the same if a person is renamed.
    pub token_subject: Option<&'a str>,
    /// The claim `jti` of the client's token.
    pub token_id: Option<&'a str>,
    /// The pod that the token of a ServiceAccount was issued for.
    pub pod: Option<&'a str>,
    /// For whom the client says that it acts. The broker cannot verify this.
    pub via: Option<&'a str>,
}

impl Caller<'_> {
    /// The fields that all events of a summary share.
    pub(crate) fn identity(&self, with_address: bool) -> Fields {
        let address = with_address.then(|| self.address.to_canonical().to_string());
        Fields::default()
            .optional_text("principal", self.principal.map(ToString::to_string).as_deref())
            .optional_text("address", address.as_deref())
    }

    /// The fields that may differ between the events of a summary.
    pub(crate) fn details(&self) -> Fields {
        Fields::default()
            .optional_text("clientId", Some(self.client_id).filter(|id| !id.is_empty()))
            .optional_text("sub", self.token_subject)
            .optional_text("jti", self.token_id)
            .optional_text("pod", self.pod)
            .optional_text("via", self.via)
    }
}

/// What a caller has done or tried, if repetitions are only counted.
#[derive(Clone, Copy, Debug)]
pub struct Activity<'a> {
    pub kind: EventType,
    /// The name of the API, or the mechanism of a login.
    pub action: &'static str,
    /// The kind of the resource, such as `topic`.
    pub resource: &'static str,
    /// The name of the resource.
    pub name: &'a str,
}

impl Activity<'_> {
    pub(crate) fn fields(&self) -> Fields {
        Fields::default().text("action", self.action).text("resource", self.resource).text("name", self.name)
    }

    /// Replaces the content of `key` with bytes that are equal exactly for the events of one summary. This does not allocate,
    /// since it runs for each Produce and Fetch request.
    pub(crate) fn write_key(&self, caller: &Caller<'_>, with_address: bool, key: &mut Vec<u8>) {
        key.clear();
        key.push(self.kind as u8);
        match caller.address.to_canonical() {
            _ if !with_address => key.push(0),
            IpAddr::V4(address) => key.extend([4].into_iter().chain(address.octets())),
            IpAddr::V6(address) => key.extend([6].into_iter().chain(address.octets())),
        }
        let (kind, user) = caller.principal.map_or(("", ""), |principal| (&*principal.kind, &*principal.name));
        for text in [self.name, user, kind, self.action, self.resource] {
            key.extend_from_slice(&text.as_bytes()[..text.len().min(MAX_TEXT_BYTES)]);
            // UTF-8 never contains this byte.
            key.push(0xff);
        }
    }
}
