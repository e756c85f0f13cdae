// SPDX-License-Identifier: Apache-2.0
//! A sequence of valid requests to a real broker, then a clean stop or a kill, and a start.
//!
//! Each request gets a response that can be decoded, or its connection is closed. No thread panics. The broker starts
//! again, with the same topics, settings and records. A topic and a group that no request names keep working.

mod broker;
mod session;
mod state;
mod streams;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Once};

use arbitrary::{Result, Unstructured};
use tokio::runtime::Runtime;

use self::broker::Broker;
use self::session::Session;

/// Enough for several transactions and rebalances; an input then takes about a second.
const MAX_REQUESTS: usize = 200;

/// Panics of all threads. The broker survives some of them, so no request would show them.
static PANICS: AtomicUsize = AtomicUsize::new(0);

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be created")
    });
    static COUNT_PANICS: Once = Once::new();
    COUNT_PANICS.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.fetch_add(1, Ordering::Relaxed);
            previous(panic);
        }));
    });
    let panics = PANICS.load(Ordering::Relaxed);
    RUNTIME.block_on(history(input))?;
    assert_eq!(PANICS.load(Ordering::Relaxed), panics, "a thread has panicked");
    Ok(())
}

async fn history(input: &mut Unstructured<'_>) -> Result<()> {
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let is_killed = input.arbitrary()?;
    let mut broker = Broker::start(folder.path()).await;
    let mut session = Session::new(state::prepare(&broker).await);
    for _ in 0..MAX_REQUESTS {
        if input.is_empty() {
            break;
        }
        let (request, version) = session.next_request(input)?;
        if let Some(response) = broker.exchange(&request, version).await {
            session.learn(&response);
        }
    }
    let before = state::observe(&broker).await;
    broker.stop(is_killed).await;

    let broker = Broker::start(folder.path()).await;
    state::verify(&broker, &before, session.may_have_changed_journals()).await;
    broker.stop(true).await;
    Ok(())
}
