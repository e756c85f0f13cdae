// SPDX-License-Identifier: Apache-2.0
//! Asks transaction coordinators whether a producer's transaction includes a partition of this broker, or to include it
//! (`AddPartitionsToTxnManager`).
//!
//! Each coordinator has several connections, and the transactional id determines which one. Questions that arrive during a
//! request are asked together by the next one. So a transaction that waits for its coordinator delays few others.
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_coordinators::leader_of;
use odradek_model::{BrokerId, ProducerIdAndEpoch, TransactionVersion};
use odradek_partition::TransactionRefusal;
use odradek_peers::PeerLane;
use odradek_replicas::TransactionQuestion;
use odradek_transactions::TransactionCoordinator;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::answer_brokers;
use crate::broker::Broker;

/// Connections to each coordinator.
const LANES: u64 = 4;
/// Maximum number of questions in a request. Together they have at most some 100 KiB.
const QUESTIONS_PER_REQUEST: usize = 1_000;
/// Time for a response. A coordinator that does not respond has usually lost its place by then, and the producer sends its
/// batch again.
const TIMEOUT: Duration = Duration::from_secs(5);

type Lane = (BrokerId, u8);

/// Answers the questions of all partitions until `stopping`.
pub(super) async fn run(
    broker: Arc<Broker>,
    runtime: Handle,
    mut questions: mpsc::UnboundedReceiver<TransactionQuestion>,
    stopping: CancellationToken,
) {
    // At most `LANES` for each broker that was a coordinator.
    let mut lanes: HashMap<Lane, mpsc::UnboundedSender<TransactionQuestion>> = HashMap::new();
    loop {
        let question = tokio::select! {
            question = questions.recv() => question,
            () = stopping.cancelled() => None,
        };
        let Some(question) = question else { return };
        let id = &question.check().transactional_id;
        let Some(coordinator) = leader_of::<TransactionCoordinator>(&broker.image(), id) else {
            question.answer(Err(TransactionRefusal::CoordinatorUnavailable));
            continue;
        };
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(id);
        let lane = (coordinator, (hash % LANES) as u8);
        let queue = lanes.entry(lane).or_insert_with(|| {
            let (queue, questions) = mpsc::unbounded_channel();
            let asking = ask_on(Arc::clone(&broker), lane, questions);
            broker.failure.spawn(&runtime, "transaction checks of one coordinator", asking);
            queue
        });
        // Fails only if the task has panicked. Then the question is refused.
        let _ = queue.send(question);
    }
}

async fn ask_on(broker: Arc<Broker>, lane: Lane, mut queue: mpsc::UnboundedReceiver<TransactionQuestion>) {
    let mut questions = Vec::new();
    while queue.recv_many(&mut questions, QUESTIONS_PER_REQUEST).await > 0 {
        while !questions.is_empty() {
            let (now, later) = distinct(std::mem::take(&mut questions));
            questions = later;
            ask(&broker, lane, now).await;
        }
    }
}

/// Separates the questions that one request can have: a transactional id has one producer in it, and one version.
fn distinct(questions: Vec<TransactionQuestion>) -> (Vec<TransactionQuestion>, Vec<TransactionQuestion>) {
    let mut asked: HashMap<Arc<str>, (ProducerIdAndEpoch, TransactionVersion)> = HashMap::new();
    questions.into_iter().partition(|question| {
        let check = question.check();
        let of = (check.producer, check.version);
        *asked.entry(Arc::clone(&check.transactional_id)).or_insert(of) == of
    })
}

async fn ask(broker: &Arc<Broker>, (coordinator, lane): Lane, questions: Vec<TransactionQuestion>) {
    let request = request(&questions);
    let begun = Instant::now();
    let response = if coordinator == broker.id {
        Ok(answer_brokers(broker, request).await)
    } else {
        broker.peers.call(coordinator, PeerLane::Transactions(lane), &request, TIMEOUT).await
    };
    let response = response.unwrap_or_else(|error| {
        tracing::info!(coordinator = coordinator.0, %error, "transaction coordinator did not respond; producers retry");
        AddPartitionsToTxnResponse::default()
    });
    let metrics = &broker.metrics.transactions;
    metrics.check_time.observe(begun.elapsed());
    for question in questions {
        let code = code_for(&response, &question);
        metrics.check_failures.inc_by(u64::from(code != ErrorCode::None));
        let version = question.check().version;
        question.answer(refusal(code, version));
    }
}

fn request(questions: &[TransactionQuestion]) -> AddPartitionsToTxnRequest {
    let mut transactions: Vec<AddPartitionsToTxnTransaction> = Vec::new();
    let mut places: HashMap<Arc<str>, usize> = HashMap::new();
    for question in questions {
        let (check, replica) = (question.check(), question.replica());
        let place = *places.entry(Arc::clone(&check.transactional_id)).or_insert_with(|| {
            transactions.push(AddPartitionsToTxnTransaction {
                transactional_id: (&*check.transactional_id).into(),
                producer_id: check.producer.id,
                producer_epoch: check.producer.epoch,
                verify_only: check.version == TransactionVersion::V1,
                topics: Vec::new(),
            });
            transactions.len() - 1
        });
        let topics = &mut transactions[place].topics;
        match topics.iter_mut().find(|topic| *topic.name == *replica.topic) {
            Some(topic) if topic.partitions.contains(&replica.index) => {}
            Some(topic) => topic.partitions.push(replica.index),
            None => {
                let partitions = vec![replica.index];
                topics.push(AddPartitionsToTxnTopic { name: (&*replica.topic).into(), partitions });
            }
        }
    }
    AddPartitionsToTxnRequest { transactions, ..AddPartitionsToTxnRequest::default() }
}

/// The code of a partition. A response without it has failed as a whole.
fn code_for(response: &AddPartitionsToTxnResponse, question: &TransactionQuestion) -> ErrorCode {
    let (id, replica) = (&question.check().transactional_id, question.replica());
    let transaction = response.results_by_transaction.iter().find(|result| *result.transactional_id == **id);
    let topics = transaction.into_iter().flat_map(|result| &result.topic_results);
    let partitions = topics.filter(|topic| *topic.name == *replica.topic).flat_map(|topic| &topic.results_by_partition);
    let code =
        partitions.filter(|result| result.partition_index == replica.index).map(|r| r.partition_error_code).next();
    code.and_then(ErrorCode::from_code).unwrap_or(ErrorCode::CoordinatorNotAvailable)
}

fn refusal(code: ErrorCode, version: TransactionVersion) -> Result<(), TransactionRefusal> {
    Err(match code {
        ErrorCode::None => return Ok(()),
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => TransactionRefusal::ProducerFenced,
        ErrorCode::TransactionAbortable => TransactionRefusal::NotIncluded,
        ErrorCode::InvalidTxnState => TransactionRefusal::Ended,
        ErrorCode::InvalidProducerIdMapping => TransactionRefusal::OtherProducer,
        ErrorCode::ConcurrentTransactions if version == TransactionVersion::V2 => TransactionRefusal::Concurrent,
        _ => TransactionRefusal::CoordinatorUnavailable,
    })
}
