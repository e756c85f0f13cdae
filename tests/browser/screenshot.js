// SPDX-License-Identifier: Apache-2.0
// For work on a page: takes a screenshot, and prints what the check of the layout would find.
//
// usage: node tests/browser/screenshot.js URL FILE.png [WIDTH] [light|dark]

import { launchBrowser, openPage } from "./harness/browser.js";
import { layoutFaults } from "./harness/layout.js";

const [url, path, width = "1440", theme = "light"] = process.argv.slice(2);
if (!path) throw new Error("usage: screenshot.js URL FILE.png [WIDTH] [light|dark]");
const browser = await launchBrowser();
try {
  const page = await openPage(browser, { width: Number(width), theme });
  const response = await page.goto(url);
  // A tail never lets the network become idle.
  await page.waitForLoadState("networkidle", { timeout: 2000 }).catch(() => {});
  await page.screenshot({ path, fullPage: true });
  const faults = [...page.alarms.map(({ text }) => text), ...(await layoutFaults(page))];
  console.log([`status ${response.status()}, ${path}, ${faults.length} fault(s)`, ...faults].join("\n- "));
} finally {
  await browser.close();
}
