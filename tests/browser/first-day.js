// SPDX-License-Identifier: Apache-2.0
// The tasks of a first day, by keyboard alone. Only the start page is opened by its URL.

import assert from "node:assert/strict";
import { openPage } from "./harness/browser.js";
import { check, isShort } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { hasFocus, navigateByKeys, open, tabTo, typeInto } from "./harness/keyboard.js";
import { readStatus, recordRows, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

const ORDERS = isShort ? 600 : 30_000;
/** The time of the first hundred orders. The others follow in batches of a hundred, 10 s apart. */
const BEGIN_MS = Date.now() - 7_200_000;
/** The offset of the group `billing` in each partition of the orders. */
const COMMITTED = [50, 60, 70];

async function prepare(client) {
  // In the full form, `orders` is not on the first page of the list.
  const others = Array.from({ length: isShort ? 1 : 60 }, (_, index) => `audit-${index}`);
  await client.createTopics(others, { partitions: 1, replicas: 1 });
  await client.createTopics(["orders", "payments"]);
  for (let first = 0; first < ORDERS; first += 100) {
    const numbers = Array.from({ length: 100 }, (_, index) => first + index);
    const order = (n) => ({ key: `customer-${n}`, value: `{"order":${n}}`, timestamp: `${BEGIN_MS + 100 * first}` });
    await client.write("orders", numbers.map(order));
  }
  await client.write("payments", [{ value: "paid", partition: 0 }]);
  await client.commit("billing", "orders", COMMITTED);
  await client.commit("accounting", "payments", await client.ends("payments"));
}

check("a first day by keyboard alone", async ({ browser, step }) => {
  const { client, url } = await startCluster({ hasConsole: true });
  await prepare(client);
  const page = await openPage(browser, { url });
  const { keyboard } = page;
  const link = (name) => page.getByRole("link", { name, exact: true });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const title = () => page.getByRole("heading", { level: 1 }).textContent();
  // The two keys of a shortcut have a timeout, which a busy machine could miss.
  const openSection = (name, key) =>
    isShort
      ? open(page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }))
      : navigateByKeys(page, "g", key);

  const tasks = {
    async "find a topic"() {
      await page.goto("/");
      await page.getByRole("heading", { name: /^All [\d,]+ partitions are available/ }).waitFor();
      await openSection("Topics", "t");
      await keyboard.press("/");
      await keyboard.type("ord");
      const names = page.getByRole("table", { name: "Topics" }).getByRole("rowheader");
      await eventually(async () => assert.deepEqual(await names.allTextContents(), ["orders"]));
      await keyboard.press("ArrowDown");
      await eventually(async () => assert.ok(await hasFocus(link("orders"))));
      await navigateByKeys(page, "Enter");
      assert.equal(await title(), "orders");
    },

    async "find a record by its key"() {
      await keyboard.press("/");
      await keyboard.type("key=customer-42");
      await navigateByKeys(page, "Enter");
      await untilState(page, "done");
      assert.equal(await recordRows(page).count(), 1);
      await keyboard.press("j");
      await keyboard.press("Enter");
      assert.equal(await page.locator("#record-key").textContent(), "customer-42");
      assert.deepEqual(JSON.parse(await page.locator("#record-value").textContent()), { order: 42 });
    },

    async "follow new records"() {
      await open(link("Records"));
      await open(button("Live tail"));
      await untilState(page, "following");
      const before = await client.ends("orders");
      await client.write(
        "orders",
        [0, 1, 2].map((partition) => ({ partition, key: `new-${partition}`, value: "{}" })),
      );
      // The producer can repeat a request, so the brokers say which records exist.
      const written = (await client.ends("orders")).reduce((sum, end, partition) => sum + end - before[partition], 0);
      for (const key of ["new-0", "new-1", "new-2"]) await page.getByRole("cell", { name: key }).first().waitFor();
      await eventually(async () => assert.equal(await recordRows(page).count(), written));
      assert.equal((await readStatus(page)).received, written);
      await tabTo(button("Pause"));
      await keyboard.press("Space");
      await untilState(page, "paused");
    },

    async "write a record"() {
      await open(link("Produce"));
      await typeInto(field("Key"), "by-hand");
      await typeInto(field("Value"), '{"order":"größer"}');
      await typeInto(field("Headers"), "source=console");
      await open(button("Produce record"));
      const confirmation = await page.getByRole("status").filter({ hasText: "Wrote" }).textContent();
      const [, partition, offset] = /partition (\d+) at offset (\d+)/.exec(confirmation).map(Number);
      const { key, value, headers } = await client.read("orders", partition, offset);
      assert.deepEqual([key, value, headers.source].map(String), ["by-hand", '{"order":"größer"}', "console"]);
    },

    async "see which group lags, and since when"() {
      const unread = await Promise.all(COMMITTED.map((offset, partition) => client.read("orders", partition, offset)));
      const oldest = new Date(Math.min(...unread.map(({ timestamp }) => Number(timestamp))));
      const since = /^Lagging for \d/;
      const lag = (await client.ends("orders")).reduce((sum, end, partition) => sum + end - COMMITTED[partition], 0);
      await openSection("Groups", "g");
      const cells = (name) =>
        page
          .getByRole("row")
          .filter({ has: link(name) })
          .getByRole("cell")
          .allTextContents();
      await eventually(async () => {
        const [progress, , records] = await cells("billing");
        assert.match(progress, since);
        assert.equal(records.replace("up to ", ""), lag.toLocaleString("en-US"));
        assert.equal((await cells("accounting"))[0], "Up to date");
      });
      await open(link("billing"));
      await page.getByRole("heading", { name: since }).waitFor();
      const { lagsSince } = await page.evaluate(async () => (await fetch("/api/v1/group?name=billing")).json());
      assert.equal(Math.floor(lagsSince.timestamp / 1000), Math.floor(oldest / 1000));
    },

    async "reset the group"() {
      const ends = await client.ends("orders");
      await open(link("Reset offsets"));
      await tabTo(field("Reset to"));
      await keyboard.press("E");
      await open(button("Preview"));
      const rows = await page
        .getByRole("table", { name: "Old and new offsets" })
        .locator("tbody")
        .getByRole("row")
        .all();
      const shown = await Promise.all(
        rows.map(async (row) => (await row.getByRole("cell").allTextContents()).slice(0, 3)),
      );
      assert.deepEqual(
        shown,
        ends.map((end, partition) => [partition, COMMITTED[partition], end].map(String)),
      );
      assert.deepEqual(await client.committed("billing", "orders"), COMMITTED, "a preview changes nothing");
      await open(button("Reset offsets"));
      assert.deepEqual(await client.committed("billing", "orders"), ends);
      await page.getByRole("heading", { name: "Up to date" }).waitFor();
    },

    async "the browser has reported no error"() {
      assert.deepEqual(page.alarms, []);
    },
  };
  // Each task begins on the page on which the one before has ended.
  for (const [name, task] of Object.entries(tasks)) if (!(await step(name, task))) break;
});
