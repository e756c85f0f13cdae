// SPDX-License-Identifier: Apache-2.0
//! A connection for Fetch requests.
//!
//! A broker always returns the first batch whole, even if it exceeds the size that the request allows (KIP-74). The
//! connection therefore leaves a response in the socket until memory is available for the size that the response
//! announces.

use std::io;
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use odradek_wire::client::{ClientError, ClientOptions, ClientStream};
use odradek_wire::{ApiKey, Request, RequestHeader, frame};
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use crate::cluster::{REQUEST_TIMEOUT, Route};
use crate::connection::{ClientConfig, Connection};
use crate::error::{Error, Subject};
use crate::memory::RecordMemory;

/// The first version of Fetch that names topics by their ids (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;

/// A connection to one broker, for one Fetch request at a time.
#[derive(Debug)]
pub struct LeaderConnection {
    broker: i32,
    address: String,
    stream: ClientStream,
    /// When the broker's session is about to end (KIP-368).
    retires: Option<Instant>,
    /// Of the last request.
    header: RequestHeader,
}

/// A response, which counts until the last of its batches is dropped.
struct Frame {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl LeaderConnection {
    pub(super) async fn open(broker: i32, route: Route) -> Result<Self, Error> {
        let (address, connection, version) = route.open(ApiKey::Fetch).await?;
        Self::new(broker, address, connection, version)
    }

    /// Uses topic ids if the broker can, so that a recreated topic is not taken for the deleted one. Requests must have
    /// the name and the id of each topic, and responses have one of them.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached or supports no suitable version of Fetch, or if TLS or the login fails.
    pub async fn connect(broker: i32, address: &str, config: &ClientConfig) -> Result<Self, Error> {
        let mut connection = Self::connect_for(ApiKey::Fetch, broker, address, config).await?;
        connection.header.version = connection.header.version.min(TOPIC_ID_VERSION);
        Ok(connection)
    }

    /// All requests have the newest version of `api`. ShareFetch and ShareAcknowledge have the same versions.
    pub(crate) async fn connect_for(
        api: ApiKey,
        broker: i32,
        address: &str,
        config: &ClientConfig,
    ) -> Result<Self, Error> {
        let connection = Connection::open(address, config, ClientOptions::default()).await?;
        let version = connection.version(api).ok_or(Error::Unsupported { api })?;
        Self::new(broker, address.to_owned(), connection, version)
    }

    /// The version of its requests. A request must not set fields that this version lacks.
    pub fn version(&self) -> i16 {
        self.header.version
    }

    fn new(broker: i32, address: String, connection: Connection, version: i16) -> Result<Self, Error> {
        let client_id = Some(connection.client_id.clone());
        let Some((stream, retires)) = connection.into_stream() else {
            return Err(Error::Unreachable { address, cause: ClientError::Closed });
        };
        let header = RequestHeader { key: ApiKey::Fetch, version, correlation_id: 0, client_id, via: None };
        Ok(Self { broker, address, stream, retires, header })
    }

    /// A connection for other requests, without another login. `None` if it has failed.
    pub(super) async fn into_connection(self, options: ClientOptions) -> Option<Connection> {
        let options = ClientOptions { client_id: self.header.client_id?, ..options };
        Connection::from_stream(self.stream, self.retires, options).await.ok()
    }

    /// Whether the broker will accept another request on it.
    pub fn is_open(&mut self) -> bool {
        self.retires.is_none_or(|retires| Instant::now() < retires)
            && pin!(self.stream.closed()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// Sends a request, and returns the response and the connection. The wait for memory has no timeout of its own.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the connection fails or times out, and [`Error::Unreadable`] if the response
    /// is larger than `memory` allows.
    pub async fn fetch<R: Request>(mut self, request: &R, memory: &RecordMemory) -> Result<(R::Response, Self), Error> {
        let address = self.address.clone();
        let unreachable = |cause| Error::Unreachable { address: address.clone(), cause };
        let size = in_time(self.send(request)).await.map_err(unreachable)?;
        let permit = memory.reserve_response(size).await.ok_or_else(|| Error::Unreadable {
            subject: Subject::Broker(self.broker),
            reason: format!(
                "a batch has more than {} MiB, the limit of this reader; `odradek consume` reads up to 100 MiB",
                memory.batch_bytes() >> 20
            ),
        })?;
        let frame = Frame { bytes: vec![0; size], _permit: permit };
        let response = in_time(self.receive::<R>(frame)).await.map_err(unreachable)?;
        Ok((response, self))
    }

    /// Returns the size of the response.
    async fn send<R: Request>(&mut self, request: &R) -> Result<usize, ClientError> {
        self.header.key = R::KEY;
        self.header.correlation_id = self.header.correlation_id.wrapping_add(1);
        self.stream.write(frame::encode_request(&self.header, request)?).await?;
        let mut prefix = [0; frame::SIZE_LENGTH];
        self.read_exact(&mut prefix).await?;
        Ok(frame::check_size(prefix, frame::MAX_REQUEST_SIZE)?)
    }

    async fn receive<R: Request>(&mut self, mut frame: Frame) -> Result<R::Response, ClientError> {
        self.read_exact(&mut frame.bytes).await?;
        let (header, response) = frame::decode_response(Bytes::from_owner(frame), R::KEY, self.header.version)?;
        let (expected, received) = (self.header.correlation_id, header.correlation_id);
        if received == expected { Ok(response) } else { Err(ClientError::CorrelationId { expected, received }) }
    }

    async fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.stream {
            ClientStream::Plain(socket) => socket.read_exact(buffer).await,
            ClientStream::Tls(stream) => stream.read_exact(buffer).await,
        }
    }
}

async fn in_time<T>(step: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let late = ClientError::TimedOut { step: ApiKey::Fetch.name(), limit: REQUEST_TIMEOUT };
    timeout(REQUEST_TIMEOUT, step).await.unwrap_or(Err(late))
}
