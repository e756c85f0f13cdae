// SPDX-License-Identifier: Apache-2.0
//! Allowances of flows, the large request, and connections that are too slow.
use super::*;

const SHORT: Duration = Duration::from_millis(20);
const KIB: usize = 1024;
const TOTAL: usize = 1024 * KIB;

struct Client {
    connection: Arc<BudgetConnection>,
    eviction: Arc<Eviction>,
}

fn client(budget: &Arc<Budget>, name: &str) -> Client {
    let eviction = Arc::<Eviction>::default();
    let flow = Flow::Principal(odradek_model::Principal::user(name.to_owned()));
    Client { connection: budget.connection(flow, &eviction), eviction }
}

impl Client {
    /// A request of this size that is still received.
    async fn receive(&self, bytes: usize) -> Charge {
        let mut charge = self.connection.start_charge();
        timeout(SHORT, charge.grow(bytes)).await.expect("there is space");
        self.connection.record_received(bytes);
        charge
    }

    async fn is_evicted(&self) -> bool {
        timeout(Duration::ZERO, self.eviction.requested()).await.is_ok()
    }
}

async fn waits(charge: &mut Charge, bytes: usize) -> bool {
    timeout(SHORT, charge.grow(bytes)).await.is_err()
}

#[tokio::test]
async fn a_flow_leaves_space_for_others() {
    let budget = Budget::new(TOTAL);
    let (a, b) = (client(&budget, "a"), client(&budget, "b"));
    let mut held = Vec::new();
    for _ in 0..5 {
        held.push(a.receive(128 * KIB).await);
    }
    // Half of the budget, and the fifth is the large request.
    let mut next = a.connection.start_charge();
    assert!(waits(&mut next, 128 * KIB).await);
    held.push(a.receive(32 * KIB).await);
    let of_b = [b.receive(128 * KIB).await, b.receive(32 * KIB).await];
    assert_eq!(budget.used(), 5 * 128 * KIB + 32 * KIB + 160 * KIB);
    drop(held);
    timeout(SHORT, next.grow(128 * KIB)).await.expect("space was released");
    drop((next, of_b));
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn one_request_at_a_time_exceeds_the_budget() {
    let budget = Budget::new(TOTAL);
    let (a, b) = (client(&budget, "a"), client(&budget, "b"));
    let mut first = a.receive(200 * KIB).await;
    timeout(SHORT, first.grow(10 * TOTAL)).await.expect("it becomes the large request");
    let mut second = b.receive(200 * KIB).await;
    assert!(waits(&mut second, 200 * KIB).await, "more than a quarter of the budget");
    first.stop_growing();
    assert!(waits(&mut second, 200 * KIB).await, "the large request still has its memory");
    drop(first);
    timeout(SHORT, second.grow(10 * TOTAL)).await.expect("now it is the large request");
    drop(second);
    assert_eq!(budget.used(), 0);
    assert!(budget.lock().large.is_none() && budget.lock().waiting == 0);
}

#[tokio::test]
async fn dropping_a_charge_wakes_waiting_ones() {
    let budget = Budget::new(TOTAL);
    let a = client(&budget, "a");
    let large = a.receive(TOTAL).await;
    let waiting = async {
        let mut second = a.connection.start_charge();
        second.grow(TOTAL).await;
        second.bytes()
    };
    tokio::pin!(waiting);
    assert!(timeout(SHORT, &mut waiting).await.is_err());
    drop(large);
    // A future that is ready at its next poll never times out, however slow the machine is.
    let bytes = timeout(SHORT, waiting).await.expect("woken");
    assert_eq!(bytes, TOTAL);
}

#[tokio::test]
async fn a_connection_without_progress_is_closed_while_others_wait() {
    let budget = Budget::new(TOTAL);
    let clients = ["stalled", "steady", "paused"].map(|name| client(&budget, name));
    let [stalled, steady, paused] = &clients;
    let _large = stalled.receive(TOTAL).await;
    let _held = [steady.receive(200 * KIB).await, paused.receive(200 * KIB).await];
    paused.connection.set_read(false);
    let other = client(&budget, "other");
    let mut waiting = other.connection.start_charge();
    let receive = async {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            steady.connection.record_received(10 * KIB);
        }
    };
    tokio::select! {
        () = waiting.grow(TOTAL) => panic!("the large request still has its memory"),
        () = receive => {}
        reason = stalled.eviction.requested() => assert_eq!(reason, CloseReason::SlowRequest),
    }
    assert!(!steady.is_evicted().await && !paused.is_evicted().await && !other.is_evicted().await);
}

#[tokio::test]
async fn charge_available_takes_free_bytes_and_at_least_the_minimum() {
    let budget = Budget::new(100);
    let mut big = budget.charge_available(80, 1);
    assert_eq!(big.bytes(), 80);
    let small = budget.charge_available(80, 50);
    assert_eq!(small.bytes(), 50);
    big.shrink_to(10);
    assert_eq!(budget.used(), 60);
}

#[test]
fn unread_records_limit_reads_but_not_other_requests() {
    let (budget, flow) = (Budget::new(TOTAL), Flow::new(None, [127, 0, 0, 1].into()));
    let small = budget.charge_unread(flow.clone(), KIB);
    let records = budget.charge_unread_with_records(flow.clone(), 800 * KIB, 799 * KIB);
    assert_eq!(budget.read_allowance(&flow), None);
    assert!(!budget.has_too_much_unread(&flow));
    drop(records);
    assert!(budget.read_allowance(&flow).is_some());
    let large = budget.charge_unread(flow.clone(), TOTAL / 2);
    assert!(budget.has_too_much_unread(&flow));
    drop((small, large));
    assert_eq!(budget.used(), 0);
}
