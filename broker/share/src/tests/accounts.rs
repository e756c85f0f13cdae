// SPDX-License-Identifier: Apache-2.0
//! Which client is charged for a share partition, and what one account leaves to the others.

use odradek_share_state::Payer;

use super::queue::{ACCEPT, Queue, REJECT};

#[test]
fn the_rejecting_client_pays_until_its_letter_is_written() {
    let (mut queue, a) = Queue::new(2);
    let b = queue.join("b");
    queue.letters_end = 0;
    queue.fetch(a, 1);
    queue.fetch(b, 1);
    queue.acknowledge(a, 0, 0, &[REJECT]).unwrap();
    queue.writer.leader_epoch += 1;
    queue.fetch(b, 1);
    queue.acknowledge(b, 1, 1, &[ACCEPT]).unwrap();
    assert_eq!(queue.stored.payer, Payer::new("team", "a"));
    queue.letters_end = 1;
    queue.sleep(1000);
    assert_eq!(queue.stored.payer, Payer::default());
}
