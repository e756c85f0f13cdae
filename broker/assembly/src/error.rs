// SPDX-License-Identifier: Apache-2.0
//! The errors that prevent a broker from starting or force it to stop.
use std::io;
use std::net::SocketAddr;

use odradek_metadata::RegisterBrokerError;

use crate::config::ConfigError;
use crate::storage::StorageError;

/// Why a broker did not start, in one line. Errors that name the data folder have not changed it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The port is in use, or the address is not local.
    #[error("cannot bind listener {name} to {address}: {error}")]
    Listen {
        /// Name of the listener.
        name: String,
        /// Address to bind.
        address: SocketAddr,
        /// The cause.
        error: io::Error,
    },
    /// The data folder cannot be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The controller refused the registration.
    #[error("the controller refused the broker's registration: {0}")]
    Register(RegisterBrokerError),
    /// The broker failed during its start.
    #[error(transparent)]
    Failed(#[from] RunError),
    /// The process was asked to stop.
    #[error("stopped during the start")]
    Stopped,
    /// A thread or task could not be started, or ended early.
    #[error("{0}")]
    Thread(String),
}

/// The reason why a running broker has to stop.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RunError(pub String);
