// SPDX-License-Identifier: Apache-2.0
//! A client connection to one broker, for the operator, for tests and between brokers. Sends one request at a
//! time, with timeouts. Must not depend on metadata or retries.
mod stream;
pub mod tls;
mod tls_files;

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;

use crate::decode::{DecodeError, Decoder};
use crate::encode::EncodeError;
use crate::error_code::ErrorCode;
use crate::frame::{self, FrameError, SIZE_LENGTH};
use crate::header::{RequestHeader, ResponseHeader};
use crate::message::Message as _;
use crate::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, FIRST_MODERN_PRODUCE_VERSION, Request};
use crate::private::PeerRequest;
use crate::text::Text;
pub use stream::ClientStream;
use tls::TlsClient;
pub use tls_files::{TlsFiles, TlsFilesError};

/// Why a call failed. After errors other than [`ClientError::NoCommonVersion`] and [`ClientError::Encode`] the
/// connection is closed, and later calls return [`ClientError::Closed`].
#[derive(Debug, Error)]
pub enum ClientError {
    /// Connecting failed, or the connection broke.
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    /// A timeout expired.
    #[error("{step} timed out after {limit:?}")]
    TimedOut {
        /// The step that timed out.
        step: &'static str,
        /// The timeout.
        limit: Duration,
    },
    /// The response has an invalid frame size.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The response is malformed.
    #[error("malformed response: {0}")]
    Decode(#[from] DecodeError),
    /// The request cannot be encoded in the common version.
    #[error("cannot encode request: {0}")]
    Encode(#[from] EncodeError),
    /// The broker does not support the API, or has no common version of it.
    #[error("broker supports no version of {} between {} and {}", key.name(), key.min_version(), key.max_version())]
    NoCommonVersion {
        /// API key.
        key: ApiKey,
    },
    /// The response belongs to another request.
    #[error("response has correlation id {received}, expected {expected}")]
    CorrelationId {
        /// Correlation id of the request.
        expected: i32,
        /// Correlation id of the response.
        received: i32,
    },
    /// The broker returned an error for ApiVersions.
    #[error("ApiVersions failed with error code {0}")]
    ApiVersions(i16),
    /// An earlier call has failed.
    #[error("the connection is closed")]
    Closed,
}

/// Options of a connection.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    pub client_id: Text,
    /// Timeout of connecting, including ApiVersions.
    pub connect_timeout: Duration,
    /// Timeout of a request, until the response is complete.
    pub request_timeout: Duration,
    /// Maximum size of a response in bytes.
    pub max_response_size: usize,
}

impl Default for ClientOptions {
    /// 5 s to connect, 30 s per request (Kafka's client default), responses of up to 100 MiB.
    fn default() -> Self {
        Self {
            client_id: Text::from_static("odradek"),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            max_response_size: frame::MAX_REQUEST_SIZE,
        }
    }
}

/// Initial buffer for the rest of a response. The buffer grows with the received data, not with the announced
/// size.
const FIRST_CAPACITY: usize = 64 << 10;

/// Initial buffer, before the size is known. Most responses without records are shorter.
const SHORT_FRAME_CAPACITY: usize = 4 << 10;

/// Maximum initial buffer. A follower that keeps up receives a few batches at a time; larger responses take more than
/// one read anyway.
const MAX_FIRST_CAPACITY: usize = 256 << 10;

/// The timeout of a replica's fetch begins again if this much of the response has arrived within it. A batch cannot be
/// split, so a retry on a slow link would time out as well. The maximum size of the response bounds the whole wait.
const FETCH_PROGRESS_BYTES: usize = 256 << 10;

/// A connection with negotiated API versions.
#[derive(Debug)]
pub struct Connection {
    /// `None` after a failed call: the rest of its response may still arrive.
    stream: Option<ClientStream>,
    options: ClientOptions,
    next_correlation_id: i32,
    versions: ApiVersionsResponse,
    /// Size of the last responses, mostly of the largest. The next one is often about as long, and then needs a single
    /// read.
    usual_size: usize,
}

impl Connection {
    /// Connects and requests the supported versions. If the broker does not support our version of ApiVersions,
    /// retries with the one it returns.
    ///
    /// # Errors
    /// Fails if the connection cannot be opened, the connect timeout expires, or the `ApiVersions` exchange fails.
    pub async fn connect(address: impl ToSocketAddrs, options: ClientOptions) -> Result<Self, ClientError> {
        let limit = options.connect_timeout;
        let connected = timeout(limit, async { Self::from_stream(TcpStream::connect(address).await?, options).await });
        connected.await.unwrap_or(Err(ClientError::TimedOut { step: "connection", limit }))
    }

    /// As [`Connection::connect`], with TLS. `address` is a host and a port.
    ///
    /// # Errors
    /// Fails if the connection cannot be opened, the connect timeout expires, or the TLS handshake or the `ApiVersions`
    /// exchange fails.
    pub async fn connect_encrypted(
        address: &str,
        tls: &TlsClient,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let limit = options.connect_timeout;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let connected = timeout(limit, async {
            let socket = TcpStream::connect(address).await?;
            Self::from_stream(tls.connect_to_host(socket, host).await?, options).await
        });
        connected.await.unwrap_or(Err(ClientError::TimedOut { step: "connection", limit }))
    }

    /// Requests the supported versions on a new socket, or on a new connection with TLS. Each request has the request
    /// timeout.
    ///
    /// # Errors
    /// Fails if the connection breaks or times out, or if the broker rejects `ApiVersions`, shares no version of it
    /// with this client, or sends an invalid response.
    pub async fn from_stream(stream: impl Into<ClientStream>, options: ClientOptions) -> Result<Self, ClientError> {
        let stream = stream.into();
        stream.socket().set_nodelay(true)?;
        let versions = ApiVersionsResponse::default();
        let mut connection = Self { stream: Some(stream), options, next_correlation_id: 0, versions, usual_size: 0 };
        let request = ApiVersionsRequest {
            client_software_name: Text::from_static("odradek"),
            client_software_version: Text::from_static(env!("CARGO_PKG_VERSION")),
            ..ApiVersionsRequest::default()
        };
        let newest = ApiVersionsRequest::MAX_VERSION;
        let mut response = connection.exchange_api_versions(&request, newest).await?;
        if response.error_code == ErrorCode::UnsupportedVersion.code() {
            let supported = response.api_keys.iter().find(|api| api.api_key == ApiKey::ApiVersions.code());
            // Kafka 0.10 returns no version. It supports only version 0.
            let version = supported.map_or(0, |api| api.max_version.min(newest));
            if version >= newest || !ApiVersionsRequest::has_version(version) {
                return Err(ClientError::NoCommonVersion { key: ApiKey::ApiVersions });
            }
            response = connection.exchange_api_versions(&request, version).await?;
        }
        if response.error_code != ErrorCode::None.code() {
            return Err(ClientError::ApiVersions(response.error_code));
        }
        connection.versions = response;
        Ok(connection)
    }

    /// The supported versions of the broker.
    pub fn broker_versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// Highest common version of an API.
    pub fn version(&self, key: ApiKey) -> Option<i16> {
        let supported = self.versions.api_keys.iter().find(|api| api.api_key == key.code())?;
        let version = supported.max_version.min(key.max_version());
        // Our clients write only record batches, which brokers with only the legacy versions cannot read.
        let lowest = if key == ApiKey::Produce { FIRST_MODERN_PRODUCE_VERSION } else { key.min_version() };
        (version >= supported.min_version && version >= lowest).then_some(version)
    }

    /// Sends a request in the highest common version, and returns the response. Does not check error codes in the
    /// response.
    ///
    /// # Errors
    /// Returns [`ClientError::NoCommonVersion`] if the broker shares no version of the request with this client.
    /// Otherwise fails in the same cases as [`Connection::call_version`].
    pub async fn call<R: Request>(&mut self, request: R) -> Result<R::Response, ClientError> {
        let version = self.version(R::KEY).ok_or(ClientError::NoCommonVersion { key: R::KEY })?;
        self.call_version(&request, version).await
    }

    /// Like [`Connection::call`], in a given version.
    ///
    /// # Errors
    /// Fails if the request cannot be encoded, the connection is closed or breaks, the timeout expires, or the response
    /// is too large or invalid.
    pub async fn call_version<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, ClientError> {
        let (limit, max) = (self.options.request_timeout, self.options.max_response_size);
        self.call_within(request, version, limit, None, max).await
    }

    /// Sends one of Kafka's requests or a private one to another broker, with its own timeout and response limit
    /// in bytes. Uses the highest common version of Kafka's requests, and our version of private ones. A Fetch
    /// does not time out while its response is arriving.
    ///
    /// # Errors
    /// Returns [`ClientError::NoCommonVersion`] if the broker shares no version of the request with this client.
    /// Otherwise fails in the same cases as [`Connection::call_version`].
    pub async fn call_peer<R: PeerRequest>(
        &mut self,
        request: &R,
        limit: Duration,
        max_response_size: usize,
    ) -> Result<R::Response, ClientError> {
        let version = match R::KAFKA_API {
            Some(key) => self.version(key).ok_or(ClientError::NoCommonVersion { key })?,
            None => R::MAX_VERSION,
        };
        let progress_bytes = (R::KAFKA_API == Some(ApiKey::Fetch)).then_some(FETCH_PROGRESS_BYTES);
        self.call_within(request, version, limit, progress_bytes, max_response_size).await
    }

    /// Sends the frame of a request that the caller has encoded, and returns the frame of the response. Both lack their sizes.
    /// The call does not time out while a large response is arriving. The caller checks the correlation id.
    ///
    /// `admit` gets the size of the response before its body is read, and may wait for memory. That wait has no timeout here.
    ///
    /// # Errors
    /// Fails if the connection is closed or breaks, the timeout expires, or the response is too large.
    pub async fn call_frame<Admitted: Future<Output = ()>>(
        &mut self,
        request: Bytes,
        limit: Duration,
        max_response_size: usize,
        admit: impl FnOnce(usize) -> Admitted,
    ) -> Result<Bytes, ClientError> {
        let size = i32::try_from(request.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
        let segments = vec![Bytes::copy_from_slice(&size.to_be_bytes()), request];
        let mut stream = self.stream.take().ok_or(ClientError::Closed)?;
        let (step, received) = ("the request", AtomicUsize::new(0));
        let head = timeout(limit, async {
            stream.write(segments).await?;
            read_size(&mut stream, max_response_size, 0).await
        });
        let (frame, size) = head.await.map_err(|_| ClientError::TimedOut { step, limit })??;
        admit(size).await;
        let frame = {
            let body = pin!(read_body(&mut stream, frame, size, &received));
            wait_for_frame(body, step, limit, Some(FETCH_PROGRESS_BYTES), &received).await?
        };
        self.stream = Some(stream);
        Ok(frame)
    }

    async fn call_within<R: PeerRequest>(
        &mut self,
        request: &R,
        version: i16,
        limit: Duration,
        progress_bytes: Option<usize>,
        max_response_size: usize,
    ) -> Result<R::Response, ClientError> {
        let expected = self.next_correlation_id;
        let segments = request.encode_frame(version, expected, &self.options.client_id)?;
        self.next_correlation_id = expected.wrapping_add(1);
        let frame = self.exchange(R::API, segments, limit, progress_bytes, max_response_size).await?;
        let decoded = R::decode_frame(frame, version).map_err(ClientError::from).and_then(|(received, response)| {
            check_correlation(expected, received)?;
            Ok(response)
        });
        self.close_on_error(decoded)
    }

    /// Whether another call is possible: no call has failed, and the broker has not closed the connection.
    pub fn is_open(&mut self) -> bool {
        // Between calls nothing can be received: data, the end of the stream and errors all mean that the connection is
        // unusable.
        self.stream.as_mut().is_some_and(ClientStream::is_idle)
    }

    /// The stream, to continue without responses; `None` after a failed call.
    pub fn into_stream(self) -> Option<ClientStream> {
        self.stream
    }

    /// Sends a request that has no response (Produce with `acks` 0).
    ///
    /// # Errors
    /// Fails if there is no common version, the request cannot be encoded, the connection is closed, or the write fails
    /// or times out. A failed write closes the connection.
    pub async fn send<R: Request>(&mut self, request: R) -> Result<(), ClientError> {
        let version = self.version(R::KEY).ok_or(ClientError::NoCommonVersion { key: R::KEY })?;
        let (_, segments) = self.prepare(&request, version)?;
        let limit = self.options.request_timeout;
        // Put back only after success, so that a cancelled call also closes the connection.
        let mut stream = self.stream.take().ok_or(ClientError::Closed)?;
        timeout(limit, stream.write(segments)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
        self.stream = Some(stream);
        Ok(())
    }

    fn prepare<R: Request>(&mut self, request: &R, version: i16) -> Result<(RequestHeader, Vec<Bytes>), ClientError> {
        let header = RequestHeader {
            key: R::KEY,
            version,
            correlation_id: self.next_correlation_id,
            client_id: Some(self.options.client_id.clone()),
            via: crate::via::current(),
        };
        let segments = frame::encode_request(&header, request)?;
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        Ok((header, segments))
    }

    /// Sends a request and reads the response frame. `limit` begins again if `progress_bytes` have arrived within it.
    async fn exchange(
        &mut self,
        step: &'static str,
        segments: Vec<Bytes>,
        limit: Duration,
        progress_bytes: Option<usize>,
        max: usize,
    ) -> Result<Bytes, ClientError> {
        // Put back only after success, so that a cancelled call also closes the connection.
        let mut stream = self.stream.take().ok_or(ClientError::Closed)?;
        let usual_size = self.usual_size;
        let received = AtomicUsize::new(0);
        let frame = {
            let exchanged = pin!(async {
                stream.write(segments).await?;
                let (frame, size) = read_size(&mut stream, max, usual_size).await?;
                read_body(&mut stream, frame, size, &received).await
            });
            wait_for_frame(exchanged, step, limit, progress_bytes, &received).await?
        };
        self.usual_size = frame.len().max(usual_size / 2);
        self.stream = Some(stream);
        Ok(frame)
    }

    /// Closes the connection after an error.
    fn close_on_error<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if result.is_err() {
            self.stream = None;
        }
        result
    }

    /// Sends ApiVersions. Its response may have version 0 (KIP-511).
    async fn exchange_api_versions(
        &mut self,
        request: &ApiVersionsRequest,
        version: i16,
    ) -> Result<ApiVersionsResponse, ClientError> {
        let (header, segments) = self.prepare(request, version)?;
        let (limit, max) = (self.options.request_timeout, self.options.max_response_size);
        let frame = self.exchange(header.key.name(), segments, limit, None, max).await?;
        let decoded = Self::decode_api_versions(frame, &header);
        self.close_on_error(decoded)
    }

    fn decode_api_versions(frame: Bytes, request: &RequestHeader) -> Result<ApiVersionsResponse, ClientError> {
        let mut decoder = Decoder::new(frame.clone());
        let header = ResponseHeader::decode(&mut decoder, request.key, request.version)?;
        check_correlation(request.correlation_id, header.correlation_id)?;
        // The error code is the first field in every version.
        let version = match decoder.read_i16()? {
            code if code == ErrorCode::UnsupportedVersion.code() => 0,
            _ => request.version,
        };
        let (_, body) = frame::decode_response(frame, request.key, version)?;
        Ok(body)
    }
}

fn check_correlation(expected: i32, received: i32) -> Result<(), ClientError> {
    if received == expected { Ok(()) } else { Err(ClientError::CorrelationId { expected, received }) }
}

/// Waits for `limit`, and for as long again whenever `received` has risen by `progress_bytes` meanwhile.
async fn wait_for_frame(
    mut frame: Pin<&mut impl Future<Output = Result<Bytes, ClientError>>>,
    step: &'static str,
    limit: Duration,
    progress_bytes: Option<usize>,
    received: &AtomicUsize,
) -> Result<Bytes, ClientError> {
    let mut before = 0;
    loop {
        if let Ok(frame) = timeout(limit, frame.as_mut()).await {
            return frame;
        }
        let total = received.load(Ordering::Relaxed);
        if progress_bytes.is_none_or(|needed| total - before < needed) {
            return Err(ClientError::TimedOut { step, limit });
        }
        before = total;
    }
}

/// Reads the size of a frame of at most `max` bytes, and returns it with the bytes that have followed it. A short frame, or one
/// about as long as the last ones, is complete after this single read.
async fn read_size(stream: &mut ClientStream, max: usize, usual_size: usize) -> Result<(BytesMut, usize), ClientError> {
    // Allocate nothing while waiting for the response.
    stream.readable().await?;
    let expected = (SIZE_LENGTH + usual_size).next_power_of_two();
    let mut frame = BytesMut::with_capacity(expected.clamp(SHORT_FRAME_CAPACITY, MAX_FIRST_CAPACITY));
    while frame.len() < SIZE_LENGTH {
        stream.read(&mut frame).await?;
    }
    let size = frame::check_size([frame[0], frame[1], frame[2], frame[3]], max)?;
    frame.advance(SIZE_LENGTH);
    Ok((frame, size))
}

/// Reads the rest of a frame. The buffer grows with the received data. `received` is set to the bytes that have arrived.
async fn read_body(
    stream: &mut ClientStream,
    mut frame: BytesMut,
    size: usize,
    received: &AtomicUsize,
) -> Result<Bytes, ClientError> {
    while frame.len() < size {
        received.store(frame.len(), Ordering::Relaxed);
        // Grow by a factor of four, to copy large responses of other brokers less often.
        let capacity = size.min(frame.len().saturating_mul(4).max(FIRST_CAPACITY));
        if frame.capacity() < capacity {
            // One more, since tokio knows after a read that does not fill the buffer that the socket is empty.
            frame.reserve(capacity - frame.len() + 1);
        }
        stream.read(&mut frame).await?;
    }
    if frame.len() > size {
        // There is only one response per request.
        return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected data after the response").into());
    }
    Ok(frame.freeze())
}
