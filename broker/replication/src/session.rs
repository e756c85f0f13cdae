// SPDX-License-Identifier: Apache-2.0
//! The follower's side of a fetch session (KIP-227, `FetchSessionHandler`), which tracks the session id and epoch for
//! the next request.
//!
//! This module must not store which partitions are in the session; the fetcher does that.

/// Session id and epoch of a Fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchMetadata {
    /// The session; 0 for none. A full request with an id closes that session.
    pub id: i32,
    /// 0 opens a session, -1 stands for a request without one.
    pub epoch: i32,
}

impl FetchMetadata {
    /// A request without a session.
    pub const NONE: Self = Self { id: 0, epoch: -1 };

    /// Whether the request names all its partitions.
    pub fn is_full(self) -> bool {
        self.epoch <= 0
    }
}

/// Why a leader rejects a request of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionError {
    /// The session was closed or evicted, or has never existed.
    NotFound,
    /// The request is not the next one of its session, or a later one has arrived while it waited.
    InvalidEpoch,
    /// The request identifies topics by id and its session by name, or the other way round.
    TopicIdMismatch,
}

/// The leader's response as to the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SessionResponse {
    /// The session continues or was opened, with this id; 0 if the leader opened none.
    Continues(i32),
    /// FETCH_SESSION_ID_NOT_FOUND 70.
    NotFound,
    /// Another session error.
    Refused,
}

/// The fetch session of one fetcher.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Session {
    id: i32,
    /// Epoch of the next request; 0 without a session.
    epoch: i32,
    /// Whether both sides may disagree about the content of the session.
    is_invalid: bool,
    /// The request in flight.
    in_flight: Option<FetchMetadata>,
}

impl Session {
    /// Whether the leader knows the partitions of earlier requests.
    pub(crate) fn is_valid(&self) -> bool {
        self.epoch > 0 && !self.is_invalid
    }

    /// Makes the next request name all partitions and close the current session.
    pub(crate) fn invalidate(&mut self) {
        self.is_invalid = true;
    }

    /// Session id and epoch of the next request. A response to the previous request is ignored from now on.
    pub(crate) fn next(&mut self) -> FetchMetadata {
        if std::mem::take(&mut self.is_invalid) {
            self.epoch = 0;
        }
        let metadata = FetchMetadata { id: self.id, epoch: self.epoch };
        self.in_flight = Some(metadata);
        metadata
    }

    /// Whether a request is in flight.
    pub(crate) fn is_awaiting(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Handles a response. Returns whether the session continues with all partitions that were named.
    pub(crate) fn handle_response(&mut self, response: SessionResponse) -> bool {
        let Some(in_flight) = self.in_flight.take() else { return false };
        match response {
            SessionResponse::Continues(id) if id > 0 && (in_flight.is_full() || id == in_flight.id) => {
                self.id = id;
                self.epoch = if in_flight.epoch == i32::MAX { 1 } else { in_flight.epoch + 1 };
                true
            }
            SessionResponse::Continues(_) | SessionResponse::NotFound => {
                *self = Self::default();
                false
            }
            SessionResponse::Refused => {
                self.is_invalid = true;
                false
            }
        }
    }

    /// The request got no response.
    pub(crate) fn fail(&mut self) {
        self.in_flight = None;
        self.is_invalid = true;
    }
}
