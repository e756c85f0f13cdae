// SPDX-License-Identifier: Apache-2.0
// Chromium, and pages that record what must never happen in them.

import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { load } from "./packages.js";
import { PATIENCE_MS } from "./waiting.js";

/** Starts the Chromium of ODRADEK_CHROMIUM or of the PATH. It reaches only this machine. */
export async function launchBrowser() {
  const { chromium } = await load("playwright-core");
  const candidates = process.env.PATH.split(delimiter).map((folder) => join(folder, "chromium"));
  const executablePath = process.env.ODRADEK_CHROMIUM ?? candidates.find(existsSync);
  if (!executablePath) throw new Error("chromium is missing: run `tools/setup/install browser`");
  // Names below .test stand for other sites. No other name is looked up.
  const names = "MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1";
  const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server", `--host-resolver-rules=${names}`];
  return chromium.launch({ executablePath, args, timeout: PATIENCE_MS });
}

/**
 * Opens a page with cookies of its own. `page.alarms` lists `{kind, text}` for each dialog, violation of the content
 * security policy, uncaught error and response with a status of 500, in all pages of the same cookies.
 */
export async function openPage(browser, { url, width = 1440, theme = "light", timezoneId = "UTC" } = {}) {
  const viewport = { width, height: 900 };
  const context = await browser.newContext({ baseURL: url, viewport, colorScheme: theme, timezoneId });
  context.setDefaultTimeout(PATIENCE_MS);
  const alarms = [];
  context.on("dialog", (dialog) => {
    alarms.push({ kind: "script", text: `${dialog.type()}(${dialog.message()}) in ${dialog.page()?.url()}` });
    dialog.dismiss().catch(() => {});
  });
  context.on("console", (message) => {
    if (/Content.Security.Policy|Trusted ?(Type|HTML|Script)/i.test(message.text())) {
      alarms.push({ kind: "policy", text: `${message.text().slice(0, 300)} in ${message.page()?.url()}` });
    }
  });
  context.on("weberror", (error) =>
    alarms.push({ kind: "error", text: `${error.error().stack} in ${error.page()?.url()}` }),
  );
  context.on("response", (response) => {
    if (response.status() === 500) alarms.push({ kind: "error", text: `status 500 of ${response.url()}` });
  });
  return Object.assign(await context.newPage(), { alarms });
}

/** Asks for the list of topics, and submits the form of the login. */
export async function logIn(page, name, password) {
  await page.goto("/topics");
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: "Log in", exact: true }).click();
}
