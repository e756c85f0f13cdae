// SPDX-License-Identifier: Apache-2.0
//! The fields that all responses of the controller to private requests have in common.
use odradek_wire::private::{
    AllocateProducerIdsResponse, AlterPartitionResponse, AlterTieredResponse, BrokerHeartbeatResponse,
    ControllerResponseHeader, EnvelopeResponse, MayStopResponse, RegisterBrokerResponse,
};

/// A response of the controller.
pub trait ControllerResponse {
    /// The common fields.
    fn controller(&self) -> &ControllerResponseHeader;

    /// A response without a reply to the request, for the error in these fields.
    fn failed(controller: ControllerResponseHeader) -> Self;
}

macro_rules! controller_responses {
    ($($response:ident),*) => {$(
        impl ControllerResponse for $response {
            fn controller(&self) -> &ControllerResponseHeader {
                &self.controller
            }

            fn failed(controller: ControllerResponseHeader) -> Self {
                Self { controller, ..Self::default() }
            }
        }
    )*};
}

controller_responses!(
    RegisterBrokerResponse,
    BrokerHeartbeatResponse,
    AlterPartitionResponse,
    AllocateProducerIdsResponse,
    MayStopResponse,
    EnvelopeResponse
);

impl ControllerResponse for AlterTieredResponse {
    fn controller(&self) -> &ControllerResponseHeader {
        &self.controller
    }

    fn failed(controller: ControllerResponseHeader) -> Self {
        Self { controller }
    }
}
