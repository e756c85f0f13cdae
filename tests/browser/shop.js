// SPDX-License-Identifier: Apache-2.0
// Reads the shop of `odradek dev --demo`: first by keyboard alone, then with a pointer. Examines the layout on the way.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { openPage } from "./harness/browser.js";
import { check, isShort, results } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { hasFocus, navigateByKeys, open, tabTo } from "./harness/keyboard.js";
import { faultsInViews, VIEWS } from "./harness/layout.js";
import { follow, readStatus, recordRows, scrollThroughRecords, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

check("the shop of the demo", async ({ browser, step }) => {
  const { client, url } = await startCluster({ hasConsole: true, hasDemo: true });
  const page = await openPage(browser, { url, timezoneId: "Asia/Tokyo" });
  await page.setViewportSize({ width: 1366, height: 650 });
  // A live part that is replaced would take the elements away from axe-core.
  await page.route("**", (route) => route.request().headers()["odradek-refresh"] || route.continue());
  const { keyboard } = page;
  const link = (name) => page.getByRole("link", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const cells = (name) => recordRows(page).locator(`[data-field="${name}"]`);
  const topics = () => page.getByRole("table", { name: "Topics" }).getByRole("rowheader").allTextContents();
  const faults = [];
  const examine = async (name) => {
    const found = await faultsInViews(page, join(results, name), isShort ? VIEWS.slice(1, 3) : VIEWS);
    faults.push(...found.map((fault) => `${name} ${fault}`));
  };
  const stored = async (row) => client.read("orders", ...(await row.getAttribute("data-record")).split(":").map(Number));
  const assertOpen = async (row) => {
    const { value, headers } = await stored(row);
    assert.deepEqual(JSON.parse(await page.locator("#panel #record-value").textContent()), JSON.parse(value));
    await page.locator("#panel").getByText(String(headers["trace-id"])).waitFor();
  };
  /** Exports the table, and returns its records in the order of the rows. */
  const exportRows = async () => {
    await tabTo(link("Export"));
    const [file] = await Promise.all([page.waitForEvent("download"), keyboard.press("Enter")]);
    const lines = readFileSync(await file.path(), "utf8").trim().split("\n");
    const records = new Map(lines.map((line) => JSON.parse(line)).map((it) => [`${it.partition}:${it.offset}`, it]));
    const rows = await scrollThroughRecords(page);
    assert.deepEqual([lines.length, [...records.keys()].sort()], [rows.length, [...rows].sort()]);
    return rows.map((id) => records.get(id));
  };
  const assertNewestFirst = (records) => {
    const times = records.map(({ timestamp }) => timestamp);
    assert.ok(times.every((time, index) => index === 0 || time <= times[index - 1]));
  };

  await step("find the largest topic", async () => {
    await page.goto("/");
    await open(link("Topics"));
    await open(link("Size"));
    assert.equal((await topics())[0], "orders");
    await examine("topics");
    await open(link("orders"));
    await examine("records");
  });

  await step("find the cancelled orders above 500", async () => {
    await keyboard.press("/");
    await keyboard.type("value.status=CANCELLED value.total>500");
    await navigateByKeys(page, "Enter");
    await untilState(page, "done");
    assert.deepEqual(new Set(await cells("value.status").locator("mark").allTextContents()), new Set(["CANCELLED"]));
    assert.deepEqual(new Set(await cells("value.total").allTextContents()), new Set(["579.00", "868.50"]));
    const { timestamp } = await stored(recordRows(page).first());
    const inTokyo = new Date(Number(timestamp) + 9 * 3_600_000).toISOString().replace("T", " ").replace("Z", " GMT+9");
    assert.equal(await recordRows(page).locator("time").first().textContent(), inTokyo);
    assert.equal(await page.evaluate(() => document.documentElement.scrollHeight), 650, "only the table scrolls");
    await examine("search");
  });

  await step("open one, and the next", async () => {
    for (const key of ["j", "Enter"]) await keyboard.press(key);
    await assertOpen(recordRows(page).nth(0));
    await keyboard.press("j");
    await assertOpen(recordRows(page).nth(1));
    await examine("open-record");
    await keyboard.press("Escape");
    assert.ok(await hasFocus(recordRows(page).nth(1).getByRole("link")));
  });

  await step("export the result", async () => {
    const records = await exportRows();
    assertNewestFirst(records);
    for (const { status, total } of records.map(({ value }) => JSON.parse(value))) {
      assert.ok(status === "CANCELLED" && total > 500);
    }
  });

  await step("see why a group is stuck", async () => {
    await open(page.getByRole("navigation", { name: "Topic" }).getByRole("link", { name: "Groups" }));
    await open(link("billing"));
    await eventually(async () => {
      await page.reload();
      assert.match(await page.locator(".headline").first().textContent(), /orders-2/);
    });
    await examine("stuck-group");
  });

  await step("a search that the script continues has columns and marks, and is exported whole", async () => {
    await page.goto("/topics/orders?filter=value.status%3DPENDING+product");
    await untilState(page, "done");
    const records = await exportRows();
    assertNewestFirst(records);
    assert.ok(records.length > 200);
    assert.deepEqual(await recordRows(page).last().locator("mark").allTextContents(), ["PENDING", "product"]);
  });

  await step("a click opens a record while the tail goes on", async () => {
    await follow(page, "orders");
    await cells("value").first().dispatchEvent("click");
    const { received } = await readStatus(page);
    await eventually(async () => assert.ok((await readStatus(page)).received > received + 20));
    await assertOpen(page.locator("#records [aria-current]"));
  });

  await step("topics have a filter and a summary", async () => {
    await client.createTopics(["unused"]);
    await page.goto("/topics");
    await field("Show").selectOption("Empty");
    await eventually(async () => assert.deepEqual(await topics(), ["unused"]));
    await eventually(async () => {
      await page.goto("/topics/orders/partitions");
      const summary = await page.locator("#topic-summary").textContent();
      assert.match(summary, /^up to [\d,]+ records · [\d.]+ .iB · 3 partitions · 3 replicas · retention 1 d$/);
    });
  });

  await step("forms have units and choices", async () => {
    const untilCommand = (text) => page.locator("#command pre", { hasText: text }).waitFor();
    await page.goto("/create-topic");
    await field("Name").fill("refunds");
    await field("Retention time").fill("36");
    await field("Unit of retention time").selectOption("hours");
    await field("Cleanup policy").selectOption("compact,delete");
    await untilCommand(/cleanup.policy=compact,delete.*retention.ms=129600000/);
    await examine("create-topic");
    await open(page.getByRole("button", { name: "Create topic" }));
    await page.goto("/topics/refunds/change-settings");
    assert.equal(await field("Retention time").inputValue(), "36");
    await field("Unit of retention time").selectOption("unlimited");
    await untilCommand(/alter refunds --set retention.ms=-1 --b/);

    await page.goto("/topics/refunds/move-replicas");
    for (const id of [0, 1, 2]) await page.getByRole("checkbox", { name: `Broker ${id}` }).setChecked(id > 0);
    await field("Preferred leader").selectOption("2");
    await untilCommand(/ 2,1 /);
    await examine("move-replicas");

    await page.goto("/group/reset?name=analytics");
    await field("Reset to").selectOption("Hours ago");
    await field("Number or time").fill("2");
    await open(page.getByRole("button", { name: "Preview" }));
    await untilCommand(/--to 2h /);
    await examine("reset");
  });

  await step("redrive one dead letter of the queue", async () => {
    const letters = page.getByRole("table", { name: "Dead letters" }).getByRole("rowheader");
    await page.goto("/group?name=mailers");
    await open(link("Show dead letters"));
    assert.equal(await letters.count(), 3);
    await examine("dead-letters");
    await field("Filter").fill("key=franz");
    await open(page.getByRole("button", { name: "Apply filter" }));
    await open(page.getByRole("button", { name: "Redrive all matching letters" }));
    await page.getByText("Sent 1 job back to the queue.").waitFor();
    await page.goto("/group/dead-letters?name=mailers");
    assert.equal(await letters.count(), 2);
  });

  await step("a chart shows the bytes under the pointer", async () => {
    await eventually(async () => {
      await page.goto("/");
      assert.ok(await page.locator("#bytes").isVisible());
    });
    await page.locator("#bytes svg").hover();
    assert.match(await page.locator("#bytes .readout").textContent(), /^[1-9][\d.]* (Ki)?B at \d\d:\d\d$/);
    await examine("health");
  });

  await step("axe-core and the browser have found nothing", () => assert.deepEqual([...faults, ...page.alarms], []));
});
