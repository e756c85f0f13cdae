// SPDX-License-Identifier: Apache-2.0
// Tables are sorted by keyboard: long lists by the server across their pages, and other tables in the browser, by the
// values behind their units. Also the list of clients, and the colours of schemas.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { openPage } from "./harness/browser.js";
import { check, results } from "./harness/check.js";
import { connect } from "./harness/client.js";
import { startCluster } from "./harness/cluster.js";
import { hasFocus, open, tabTo } from "./harness/keyboard.js";
import { faultsInViews, VIEWS } from "./harness/layout.js";
import { eventually } from "./harness/waiting.js";

/** Bytes by topic. Neither the names nor the numbers without their units are in the order of the sizes. */
const SIZES = { "a-medium": 20_000, "b-large": 1_500_000, "c-small": 500 };
/** The age of the unread record in the first partitions: 2 h, 1 d 1 h, 59 min and 5 min. */
const AGES_MS = [7_200_000, 90_000_000, 3_540_000, 300_000];
/** More than one page has. */
const MANY = 52;
const SCHEMAS = {
  AVRO: JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "long", default: 0 }] }),
  PROTOBUF: 'syntax = "proto3";\n\nmessage Order {\n  int64 id = 1;\n  repeated string items = 2;\n}\n',
};

async function prepare({ client, listeners, registry }) {
  await client.createTopics(Object.keys(SIZES), { partitions: 1 });
  for (const [topic, bytes] of Object.entries(SIZES)) {
    for (let half = 0; half < 2; half++) await client.write(topic, [{ value: randomBytes(bytes / 2) }]);
  }
  await client.createTopics(["wide"], { partitions: MANY, replicas: 1 });
  await client.write(
    "wide",
    AGES_MS.map((age, partition) => ({ partition, value: "late", timestamp: `${Date.now() - age}` })),
  );
  await client.commit("billing", "wide", Array(MANY).fill(0));
  for (let number = 10; number < 10 + MANY; number++) await client.commit(`group-${number}`, "c-small", [2]);
  await (await connect(listeners.open, "mail-worker")).join("mailing", "c-small");
  for (const [schemaType, schema] of Object.entries(SCHEMAS)) {
    const request = { method: "POST", body: JSON.stringify({ schemaType, schema }) };
    await eventually(async () => assert.ok((await fetch(`${registry}/subjects/${schemaType}/versions`, request)).ok));
  }
}

check("tables can be sorted", async ({ browser, step }) => {
  const cluster = await startCluster({ hasConsole: true });
  await prepare(cluster);
  const page = await openPage(browser, cluster);
  const table = (name) => page.getByRole("table", { name, exact: true });
  const cells = (name, label) => table(name).locator(`tbody [data-label="${label}"]`).allTextContents();
  const header = (name, label) => table(name).locator("thead").getByText(label, { exact: true });
  const order = (name) => table(name).locator("[aria-sort]").getAttribute("aria-sort");
  async function press(name, label, key = "Enter") {
    await tabTo(header(name, label));
    await page.keyboard.press(key);
  }
  async function examine(name) {
    // An update would take the elements away from axe-core.
    if (await page.locator("#pause").isVisible()) await page.locator("#pause").click();
    assert.deepEqual(await faultsInViews(page, join(results, name), VIEWS.slice(1, 3)), []);
  }

  await step("sizes are sorted by their values, and a third press restores the order", async () => {
    const name = "Replicas by topic";
    const topics = async () => (await cells(name, "Topic")).filter((topic) => topic in SIZES);
    await page.goto("/brokers/0");
    const original = await cells(name, "Topic");
    await press(name, "Size");
    assert.deepEqual([await topics(), await order(name)], [["b-large", "a-medium", "c-small"], "descending"]);
    await press(name, "Size", "Space");
    assert.deepEqual([await topics(), await order(name)], [["c-small", "a-medium", "b-large"], "ascending"]);
    assert.equal(await page.locator("#announcer").innerText(), "Sorted by Size, ascending.");
    await press(name, "Size");
    assert.deepEqual(await cells(name, "Topic"), original);
  });

  await step("the order and the focus outlast an update of the page", async () => {
    const name = "Replicas by topic";
    await press(name, "Size");
    await cluster.client.write("c-small", [{ value: randomBytes(100_000) }]);
    await eventually(async () => {
      const topics = (await cells(name, "Topic")).filter((topic) => topic in SIZES);
      assert.deepEqual(topics, ["b-large", "c-small", "a-medium"]);
    });
    assert.ok(await hasFocus(header(name, "Size")));
    await examine("broker");
  });

  await step("durations are sorted, and one page of a longer list says that it is only a part", async () => {
    await page.goto("/group?name=billing");
    const note = page.locator("thead").getByText("Only the 50 rows that are shown here are sorted");
    assert.equal(await note.count(), 0);
    await press("Partitions", "Lag in time");
    assert.deepEqual((await cells("Partitions", "Partition")).slice(0, 4), ["1", "0", "2", "3"]);
    await note.waitFor();
    await examine("group");
    await page.goto("/topics/wide/partitions");
    await press("Replicas by broker", "Partition");
    await press("Replicas by broker", "Partition");
    assert.equal(await table("Replicas by broker").locator("tbody th").first().textContent(), `${MANY - 1}`);
    await examine("partitions");
  });

  await step("offsets keep all their digits, bounds count as their numbers, and unknown values come last", async () => {
    const descending = ["9007199254740993", "9007199254740992", "up to 1,204", "at least 30", "0.1", "<0.1", "0", "-5"];
    await page.goto("/group?name=billing");
    await page.locator("#pause").click();
    await table("Partitions")
      .locator('tbody [data-label="End"]')
      .evaluateAll((all, texts) => all.forEach((cell, row) => (cell.textContent = texts.at(-row) ?? "–")), descending);
    const distinct = async () => [...new Set(await cells("Partitions", "End"))];
    await press("Partitions", "End");
    assert.deepEqual(await distinct(), [...descending, "–"]);
    await press("Partitions", "End");
    assert.deepEqual(await distinct(), [...descending.toReversed(), "–"]);
  });

  await step("the lists of groups and topics are sorted across their pages", async () => {
    await page.goto("/groups");
    await open(header("Groups", "Group"));
    await open(header("Groups", "Group"));
    assert.deepEqual((await cells("Groups", "Group")).slice(0, 2), ["mailing", `group-${9 + MANY}`]);
    await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "Next" }).click()]);
    assert.deepEqual([(await cells("Groups", "Group")).at(-1), await order("Groups")], ["billing", "descending"]);
    await examine("groups");
    await page.goto("/topics");
    await open(header("Topics", "Size"));
    assert.equal((await cells("Topics", "Topic"))[0], "b-large");
  });

  await step("a client has its account on one line, and links to its group", async () => {
    await page.goto("/clients");
    await open(header("Clients", "Client"));
    const row = table("Clients").getByRole("row").filter({ hasText: "mail-worker" });
    await page.setViewportSize({ width: 1000, height: 900 });
    assert.ok((await row.getByText("User:ANONYMOUS").boundingBox()).height < 30);
    await examine("clients");
    await open(row.getByRole("link", { name: "mailing" }));
    await page.getByRole("heading", { name: "mailing", level: 1 }).waitFor();
  });

  await step("schemas have colours", async () => {
    for (const [format, word] of [
      ["AVRO", '"fields"'],
      ["PROTOBUF", "repeated"],
    ]) {
      await page.goto(`/schema?subject=${format}`);
      await page.locator(".json-name", { hasText: word }).waitFor();
      await examine(`schema-${format}`);
    }
    assert.deepEqual(page.alarms, []);
  });
});
