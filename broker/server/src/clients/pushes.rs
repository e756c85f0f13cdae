// SPDX-License-Identifier: Apache-2.0
//! Gives clients their subscriptions, and receives their pushes (`ClientMetricsManager` in Kafka).
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use odradek_client_metrics::{ClientAttributes, Report, Selection, Sender, Session, TelemetryError};
use odradek_model::MonotonicTime;
use odradek_net::{ConnectionContext, shortened_name};
use odradek_records::{Compression, DecompressError, decompress};
use odradek_wire::messages::PushTelemetryRequest;
use uuid::Uuid;

use super::connections::Connection;
use super::{Clients, standard_set};

/// Figures are listed for two intervals and this time, so that one late or rejected push does not remove them.
const FIGURE_GRACE_MS: i64 = 5_000;

/// A push that is valid as far as a broker can tell without reading its payload.
pub(crate) struct AdmittedPush {
    connection: Arc<Connection>,
    sender: Sender,
    selection: Selection,
    codec: Compression,
    payload: Bytes,
}

impl Clients {
    /// What a client has to push.
    pub(crate) fn subscribe(
        &self,
        context: &ConnectionContext,
        client_id: &str,
        instance_id: Uuid,
    ) -> Result<Selection, TelemetryError> {
        let connection = self.connections.get(context).ok_or(TelemetryError::InvalidClient)?;
        self.charge_request(context)?;
        let selection =
            Selection::new(&self.configuration().subscriptions, &attributes(context, client_id, instance_id));
        connection.session.lock().subscribe(&selection, self.clock.monotonic())?;
        Ok(selection)
    }

    /// Checks a push without reading its payload. The client may have got its subscription from another broker.
    pub(crate) fn admit(
        &self,
        context: &ConnectionContext,
        client_id: &str,
        request: PushTelemetryRequest,
    ) -> Result<AdmittedPush, TelemetryError> {
        // Kafka reserves the ids 0 and 1.
        let connection = self.connections.get(context).filter(|_| request.client_instance_id.as_u128() > 1);
        let connection = connection.ok_or(TelemetryError::InvalidClient)?;
        self.charge_request(context)?;
        let client = attributes(context, client_id, request.client_instance_id);
        let selection = Selection::new(&self.configuration().subscriptions, &client);
        let codec = if request.subscription_id == selection.id {
            Compression::from_id(request.compression_type.cast_unsigned()).ok_or(TelemetryError::UnsupportedCompression)
        } else {
            Err(TelemetryError::UnknownSubscription)
        };
        // After these errors a client asks for its subscription at once.
        let codec = codec.inspect_err(|_| *connection.session.lock() = Session::default())?;
        if request.metrics.len() > self.max_payload_bytes() {
            return Err(TelemetryError::TooLarge);
        }
        connection.session.lock().push(&selection, request.terminating, self.clock.monotonic())?;
        let principal = shortened_name(&context.principal().to_string());
        let sender = Sender { cluster_id: self.cluster_id.as_str().to_owned(), principal, client };
        Ok(AdmittedPush { connection, sender, selection, codec, payload: request.metrics })
    }

    /// Reads a payload of at most `max_bytes`, keeps its figures for the list, and passes it to the exporter.
    pub(crate) fn receive(&self, push: &AdmittedPush, max_bytes: usize) -> Result<(), TelemetryError> {
        // Any client can push, even to a cluster that does not use client metrics.
        if push.selection.prefixes().is_empty() {
            return Ok(());
        }
        let (account, max_bytes) = (push.connection.context.account(), max_bytes.min(self.max_payload_bytes()));
        let payload =
            if push.payload.is_empty() { Ok(Vec::new()) } else { decompress(push.codec, &push.payload, max_bytes) };
        // Decompression costs time even if it fails, or if a large input yields nothing.
        let work = payload.as_ref().map_or(max_bytes, Vec::len).max(push.payload.len());
        self.rate.lock().charge(&account, work);
        let payload = payload.map_err(|error| match error {
            DecompressError::TooLarge { .. } => TelemetryError::TooLarge,
            DecompressError::Corrupt { .. } => TelemetryError::Malformed,
        })?;
        let report = Report::parse(&payload, &push.selection).map_err(|_| TelemetryError::Malformed)?;
        self.metrics.pushed.pushes.inc();
        self.metrics.pushed.invalid.inc_by(report.dropped_points() as u64);
        let until = self.clock.monotonic().0 + 2 * i64::from(push.selection.interval_ms) + FIGURE_GRACE_MS;
        *push.connection.figures.lock() = Some((standard_set::figures(&report), MonotonicTime(until)));
        // Each forwarded point repeats the principal and the client id, so a report can be many times its payload's size.
        let encoded = self.exporter.offer(report, &account, &push.sender);
        self.rate.lock().charge(&account, encoded.saturating_sub(work));
        Ok(())
    }

    /// As [`Self::receive`], up to `telemetry.max.bytes`. The account's other pushes may have used up its allowance of the
    /// rate while this one waited for a thread.
    pub(crate) fn receive_large(&self, push: &AdmittedPush) -> Result<(), TelemetryError> {
        self.charge_request(&push.connection.context)?;
        self.receive(push, usize::MAX)
    }

    fn charge_request(&self, context: &ConnectionContext) -> Result<(), TelemetryError> {
        let (account, now) = (context.account(), self.clock.monotonic());
        self.rate.lock().admit(&account, now)
    }
}

fn attributes(context: &ConnectionContext, client_id: &str, instance_id: Uuid) -> ClientAttributes {
    let (name, version) = context.client_software();
    ClientAttributes {
        instance_id: URL_SAFE_NO_PAD.encode(instance_id.as_bytes()),
        client_id: shortened_name(client_id),
        software_name: name.to_owned(),
        software_version: version.to_owned(),
        address: context.address.ip().to_string(),
        port: context.address.port().to_string(),
    }
}
