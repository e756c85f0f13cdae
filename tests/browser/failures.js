// SPDX-License-Identifier: Apache-2.0
// A broker is killed during a tail and a search: both go on, and no record is missing or shown twice.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { startTools } from "./harness/apache-kafka.js";
import { openPage } from "./harness/browser.js";
import { check } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { follow, readStatus, scrollThroughRecords, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

const PARTITIONS = [0, 1, 2, 3, 4, 5];
/** Records of 1 KB in each partition to search. Each hundredth matches. */
const SEARCHED = 12_000;
/** The quota of consumers on each broker. It makes the search last more than 10 s on every machine. */
const BYTES_PER_SECOND = 1 << 20;

/** `PARTITION:OFFSET` of each `step`th record below these ends. */
const idsBelow = (ends, step = 1) =>
  ends.flatMap((end, partition) => Array.from({ length: end / step }, (_, index) => `${partition}:${step * index}`));

async function prepare({ client, listeners }) {
  await client.createTopics(["searched", "followed"], {
    partitions: PARTITIONS.length,
    settings: { "min.insync.replicas": 2 },
  });
  for (let first = 0; first < SEARCHED; first += 100) {
    const value = (index) => (index === 0 ? "needle" : "hay").padEnd(1000, ".");
    await client.write(
      "searched",
      PARTITIONS.flatMap((partition) =>
        Array.from({ length: 100 }, (_, index) => ({ partition, value: value(index) })),
      ),
    );
  }
  const quota = [
    "--entity-type",
    "clients",
    "--entity-default",
    "--add-config",
    `consumer_byte_rate=${BYTES_PER_SECOND}`,
  ];
  const { status, errors } = await (
    await startTools()
  )("configs", ["--bootstrap-server", listeners.open, "--alter", ...quota]);
  assert.equal(status, 0, errors);
}

/** Writes to each partition ten times a second. Returns a function that ends this. */
function keepWriting(client) {
  let isStopped = false;
  const writing = (async () => {
    // The table of a tail keeps 10,000 rows.
    for (let round = 0; !isStopped && round < 1000; round++) {
      await eventually(() =>
        client.write(
          "followed",
          PARTITIONS.map((partition) => ({ partition, value: `${round}` })),
        ),
      );
      await sleep(100);
    }
  })();
  return () => ((isStopped = true), writing);
}

check("a broker is killed during a tail and a search", async ({ browser, step }) => {
  const cluster = await startCluster({ hasConsole: true });
  const { client } = cluster;
  await prepare(cluster);
  // The death of the active controller takes longest to repair.
  const { id: victim } = JSON.parse(await cluster.broker("list", "--output=json")).find(({ controller }) => controller);
  const ledByVictim = async (topic) => {
    const [{ partitions }] = (await client.admin.fetchTopicMetadata({ topics: [topic] })).topics;
    return partitions.filter(({ leader }) => leader === victim).map(({ partitionId }) => partitionId);
  };
  const [searchedAtVictim, followedAtVictim] = [await ledByVictim("searched"), await ledByVictim("followed")];
  const [tail, search] = [await openPage(browser, cluster), await openPage(browser, cluster)];
  let stopWriting, atKill;

  const isKilled = await step(
    `broker ${victim}, the active controller and a leader of both topics, is killed while both run`,
    async () => {
      assert.ok(searchedAtVictim.length > 0 && followedAtVictim.length > 0);
      await follow(tail, "followed");
      stopWriting = keepWriting(client);
      await eventually(async () => assert.ok((await readStatus(tail)).received >= 60));
      await search.goto("/topics/searched?filter=needle");
      await untilState(search, "searching");
      const { received } = await readStatus(search);
      await eventually(async () => assert.ok((await readStatus(search)).received > received));
      await cluster.broker("kill", victim);
      atKill = { tail: await readStatus(tail), search: await readStatus(search) };
      console.log(`at the kill: ${atKill.tail.text} | ${atKill.search.text}`);
      assert.deepEqual([atKill.tail.state, atKill.search.state], ["following", "searching"]);
    },
  );
  if (!isKilled) return;

  await step("the search goes on, and shows each match once", async () => {
    await untilState(search, "done");
    console.log((await readStatus(search)).text);
    const rows = await scrollThroughRecords(search);
    assert.deepEqual([...rows].sort(), idsBelow(await client.ends("searched"), 100).sort());
    const isFromVictim = (id) => searchedAtVictim.includes(parseInt(id));
    assert.ok(
      rows.slice(atKill.search.received).some(isFromVictim),
      "the partitions of the broker were read before its kill",
    );
  });

  await step("the tail goes on, also when the broker returns, and shows each record once", async () => {
    await eventually(async () => assert.ok((await readStatus(tail)).received >= atKill.tail.received + 300));
    await cluster.broker("restart", victim);
    await sleep(3000);
    await stopWriting();
    const written = idsBelow(await client.ends("followed"));
    await eventually(async () => assert.equal((await readStatus(tail)).received, written.length));
    const { state, dropped, text } = await readStatus(tail);
    console.log(text);
    assert.deepEqual([state, dropped], ["following", 0]);
    assert.deepEqual((await scrollThroughRecords(tail)).sort(), written.sort());
    assert.deepEqual([...tail.alarms, ...search.alarms], []);
  });
});
