// SPDX-License-Identifier: Apache-2.0
// Measures the console, and prints the figures beside their goals. Needs an optimised build and an idle machine.
// The console is a process of its own here, so that its memory can be measured.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { openPage } from "./harness/browser.js";
import { callApi } from "./harness/changes.js";
import { check, isShort } from "./harness/check.js";
import { startCluster, startConsole } from "./harness/cluster.js";
import { assertGoals, percentile, report, timed } from "./harness/figures.js";
import { start } from "./harness/programs.js";
import { follow, readStatus, recordRows, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

const SIZES = isShort
  ? { topics: 200, tailRate: 1000, tailSeconds: 5, searched: 20_000, quietSeconds: 2 }
  : { topics: 10_000, tailRate: 10_000, tailSeconds: 60, searched: 1_000_000, quietSeconds: 10 };

const digits = (number) => number.toLocaleString("en-US");
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);
const residentMegabytes = ({ pid }) =>
  (/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))[1] * 1024) / 1e6;

/** A value of 1,000 bytes. */
const order = (id) => `{"note":"${"lorem ipsum ".repeat(78)}","customer":{"id":${id}},"rest":"`.padEnd(998, ".") + '"}';

/** Writes `count` orders with kcat, at most `rate` a second. Returns the seconds that it took. */
async function writeOrders(bootstrap, topic, count, rate = Infinity) {
  const kcat = start("kcat", "kcat", ["-b", bootstrap, "-P", "-t", topic, "-X", "enable.idempotence=true"]);
  const [exit, started] = [once(kcat, "exit"), performance.now()];
  for (let first = 0; first < count; first += 100) {
    const early = started + (1000 * first) / rate - performance.now();
    if (early > 0) await sleep(early);
    const lines = Array.from({ length: 100 }, (_, index) => `${order(first + index)}\n`).join("");
    if (!kcat.stdin.write(lines)) await once(kcat.stdin, "drain");
  }
  kcat.stdin.end();
  assert.equal((await exit)[0], 0, readFileSync(kcat.log, "utf8"));
  return (performance.now() - started) / 1000;
}

async function measureTail({ client, listeners }, page) {
  const { tailRate, tailSeconds } = SIZES;
  const earlier = sum(await client.ends("followed"));
  await follow(page, "followed");
  const tasks = await page.evaluateHandle(() => {
    const durations = [];
    // The browser reports each task above 50 ms.
    new PerformanceObserver((list) => durations.push(...list.getEntries().map((task) => task.duration))).observe({
      type: "longtask",
    });
    return durations;
  });
  const seconds = await writeOrders(listeners.open, "followed", tailRate * tailSeconds, tailRate);
  const written = sum(await client.ends("followed")) - earlier;
  const { received, dropped } = await eventually(async () => {
    const status = await readStatus(page);
    assert.equal(status.received + status.dropped, written, status.text);
    return status;
  });
  assert.ok((await recordRows(page).count()) > 0);
  const durations = await tasks.jsonValue();
  report(
    `tail of ${digits(written)} records at ${digits(tailRate)}/s: time to write them`,
    seconds,
    "s",
    tailSeconds + 2,
  );
  report(
    `  browser tasks above 50 ms${durations.length ? `, the longest ${Math.max(...durations)} ms` : ""}`,
    durations.length,
    "",
    0,
  );
  report(
    `  records that are neither received (${digits(received)}) nor counted (${digits(dropped)})`,
    written - received - dropped,
    "",
    0,
  );
  // The observer must be able to see a long task.
  await page.evaluate(
    () =>
      void setTimeout(() => {
        for (const end = performance.now() + 80; performance.now() < end;);
      }),
  );
  await eventually(async () => assert.ok((await tasks.jsonValue()).length > durations.length));
  await page.goto("about:blank");
}

async function measureTenTails({ listeners }, server) {
  const tails = await Promise.all(
    Array.from({ length: 10 }, () => callApi(server.url, ["/api/v1/topics/followed/tail"])),
  );
  assert.deepEqual(
    tails.map(({ status }) => status),
    Array(10).fill(200),
  );
  // None of them reads, so their buffers become full.
  await writeOrders(listeners.open, "followed", 2 * SIZES.tailRate, SIZES.tailRate / 5);
  report("memory with 10 tails whose receivers do not read", residentMegabytes(server), "MB", 80);
  await Promise.all(tails.map(({ body }) => body.cancel()));
}

/** The milliseconds of each Produce, with acks=all and 5 ms apart, while `action` runs. */
async function produceLatencies(client, action) {
  const latencies = [];
  let isOver = false;
  const running = action().finally(() => (isOver = true));
  running.catch(() => {});
  while (!isOver) {
    latencies.push(await timed(() => client.write("others", [{ value: order(0) }])));
    await sleep(5);
  }
  await running;
  return latencies;
}

async function measureSearch({ client, listeners }, page) {
  const { searched, quietSeconds } = SIZES;
  await writeOrders(listeners.open, "searched", searched);
  const quiet = () => produceLatencies(client, () => sleep(1000 * quietSeconds));
  // The kernel still writes the records to the disk, and Node.js compiles the producer.
  await quiet();
  const [without, during, seconds] = [[], [], []];
  for (let round = 0; round < 3; round++) {
    without.push(...(await quiet()));
    const search = async () => {
      await page.goto(`/topics/searched?filter=value.customer.id%3D${searched - 1 - round}`);
      await untilState(page, "done");
    };
    during.push(...(await produceLatencies(client, async () => seconds.push((await timed(search)) / 1000))));
    assert.equal((await readStatus(page)).text, `Found 1 in ${digits(searched)} records. The search is complete.`);
  }
  const [before, after] = [percentile(without, 0.99), percentile(during, 0.99)];
  report(
    `search for a member of JSON in ${digits(searched / 1000)} MB, the slowest of 3`,
    Math.max(...seconds),
    "s",
    10,
  );
  report(`  99th percentile of others' Produce without a search (${without.length} requests)`, before, "ms");
  report(`  and during a search (${during.length} requests)`, after, "ms");
  report("  their ratio", after / before, "x", 2);
  await page.goto("about:blank");
}

async function measureOpening(page) {
  await page.goto("/topics/searched");
  const times = [];
  const open = (row) =>
    new Promise((resolve, reject) => {
      const started = performance.now();
      row.querySelector("a").click();
      const poll = () => (document.getElementById("record") ? resolve(performance.now() - started) : setTimeout(poll));
      poll();
      setTimeout(() => reject(new Error("the record does not open")), 30_000);
    });
  for (let index = 0; index < 20; index++) times.push(await recordRows(page).nth(index).evaluate(open));
  report("opening a record in the list, median of 20", percentile(times, 0.5), "ms", 50);
}

async function measureManyTopics({ client }, server, page) {
  const names = Array.from({ length: SIZES.topics }, (_, index) => `topic-${index}`);
  for (let first = 0; first < names.length; first += 200) {
    const topics = names.slice(first, first + 200).map((topic) => ({ topic, numPartitions: 1, replicationFactor: 1 }));
    await client.admin.createTopics({ topics, waitForLeaders: false, timeout: 60_000 });
    await client.ends(topics.at(-1).topic);
  }
  await eventually(async () => {
    await page.goto("/");
    assert.match(await page.getByRole("main").textContent(), /All [\d,]+ partitions are available/);
  });
  for (const [label, path] of [
    ["start page", "/"],
    ["list of topics", "/topics"],
  ]) {
    const times = [];
    for (let round = 0; round < 20; round++) {
      assert.equal((await page.goto(path)).status(), 200);
      times.push(
        await page.evaluate(
          () => performance.getEntriesByType("navigation").map((it) => it.responseEnd - it.requestStart)[0],
        ),
      );
      // A visitor reads between two pages, so what the console keeps for a moment is gone.
      await sleep(isShort ? 0 : 1000);
    }
    report(
      `${label} with ${digits(names.length)} topics of one partition: response, median of 20`,
      percentile(times, 0.5),
      "ms",
      100,
    );
    report("  the slowest", Math.max(...times), "ms");
  }
  report("memory after these pages", residentMegabytes(server), "MB");
}

check("speed", async ({ browser, step }) => {
  const cluster = await startCluster();
  await cluster.client.createTopics(["followed", "others"], { partitions: 6 });
  await cluster.client.createTopics(["searched"], { partitions: 6, replicas: 1 });
  const server = await startConsole(cluster.listeners.open);
  const page = await openPage(browser, server);

  await step("memory", async () => {
    for (const path of ["/", "/topics", "/topics/followed", "/groups"]) await page.goto(path);
    await page.goto("about:blank");
    await sleep(1000 * SIZES.quietSeconds);
    report("memory when idle, after a visit", residentMegabytes(server), "MB", 40);
    await measureTenTails(cluster, server);
  });
  await step("tail", () => measureTail(cluster, page));
  await step("search", () => measureSearch(cluster, page));
  await step("opening a record", () => measureOpening(page));
  await step("many partitions", () => measureManyTopics(cluster, server, page));
  await assertGoals(step);
});
