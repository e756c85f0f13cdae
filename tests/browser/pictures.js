// SPDX-License-Identifier: Apache-2.0
// `make screenshots`: takes the pictures of the README and the tutorial, by the steps of docs/tutorials/laptop.md.

import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { openPage } from "./harness/browser.js";
import { check, results } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { navigateByKeys } from "./harness/keyboard.js";
import { recordRows, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

/** The console takes a sample every 30 s. The chart of the lag and the verdict "stuck" need several. */
const HISTORY_MS = 100_000;

check("the pictures of the documentation", async ({ browser }) => {
  const { url } = await startCluster({ hasConsole: true, hasDemo: true });
  const page = await openPage(browser, { url });
  await page.setViewportSize({ width: 1366, height: 740 });
  const click = (name) => page.getByRole("link", { name, exact: true }).first().click();
  const save = (name) => page.screenshot({ path: join(results, `${name}.png`) });
  await sleep(HISTORY_MS);

  await page.goto("/");
  await click("Topics");
  await click("orders");
  await page.locator("input[name=filter]:visible").fill("value.status=CANCELLED value.total>500");
  await navigateByKeys(page, "Enter");
  await untilState(page, "done");
  await recordRows(page).nth(1).locator('[data-field="value.total"]').click();
  await page.locator("#panel #record-value").waitFor();
  await save("records");

  await click("Groups");
  await click("billing");
  await eventually(async () => assert.match(await page.locator(".headline").first().textContent(), /stuck/));
  await save("group");
  assert.deepEqual(page.alarms, []);
});
