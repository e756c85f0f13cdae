// SPDX-License-Identifier: Apache-2.0
//! A TCP proxy in front of a listener, whose connections a test can reset and delay.
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// Connections of earlier generations are closed.
    generation: u64,
    /// How long a new connection is accepted but not served.
    delay: Duration,
    /// Connections of this generation that have been delayed.
    delayed: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    pub(crate) port: u16,
    state: Arc<watch::Sender<State>>,
}

impl Proxy {
    /// Forwards connections to the local port, until the test's runtime ends.
    pub(crate) async fn start(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, target, Arc::clone(&state)));
            }
        });
        proxy
    }

    /// Closes all connections, and serves new ones only after the delay.
    pub(crate) fn reset(&self, delay: Duration) {
        self.state.send_modify(|state| *state = State { generation: state.generation + 1, delay, delayed: 0 });
    }

    /// Waits until a connection was served after the delay.
    pub(crate) async fn delayed(&self) {
        self.state.subscribe().wait_for(|state| state.delayed > 0).await.unwrap();
    }
}

async fn forward(mut client: TcpStream, target: u16, state: Arc<watch::Sender<State>>) {
    let mut changes = state.subscribe();
    let State { generation, delay, .. } = *changes.borrow_and_update();
    let serve = async {
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
            state.send_modify(|state| state.delayed += 1);
        }
        let mut broker = TcpStream::connect(("127.0.0.1", target)).await?;
        tokio::io::copy_bidirectional(&mut client, &mut broker).await
    };
    tokio::select! {
        // Fails if the broker is not there, or if one side resets the connection.
        _ = serve => {}
        _ = changes.wait_for(|state| state.generation != generation) => {}
    }
}
