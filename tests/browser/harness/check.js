// SPDX-License-Identifier: Apache-2.0
// The life of a check: its folders, its browser, and the end of everything that it has started.
// Each check has a process of its own. `tools/checks/console` sets the variables.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { launchBrowser } from "./browser.js";

/** Whether this is the short form of a check, for `make test-all`. */
export const isShort = process.env.ODRADEK_CHECK_FORM === "short";
/** Whether the brokers are Apache Kafka's. */
export const isApacheKafka = process.env.ODRADEK_CHECK_AGAINST === "kafka";
/** For logs and screenshots, which are kept. */
export const results = process.env.ODRADEK_CHECK_RESULTS;
if (!results || !process.env.ODRADEK_BIN) throw new Error("start the checks with `make check-console`");
/** For the brokers' data, which is removed. */
export const scratch = mkdtempSync(join(tmpdir(), "odradek-console-check-"));

rmSync(results, { recursive: true, force: true });
mkdirSync(results, { recursive: true });
process.on("exit", () => rmSync(scratch, { recursive: true, force: true, maxRetries: 10 }));
// Without a handler, a signal would skip the handlers of "exit".
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));

/**
 * Declares a check. `body` gets the browser, and `step(name, body)`, which reports one line and returns whether it
 * has passed. A step that fails leaves a screenshot and the HTML of each open page.
 */
export function check(name, body) {
  test(`${name}${isApacheKafka ? " (Apache Kafka)" : ""}`, async (context) => {
    const browser = await launchBrowser();
    let failures = 0;
    const step = async (title, action) => {
      const failuresBefore = failures;
      await context.test(title, async () => {
        try {
          await action();
        } catch (error) {
          await keepPages(browser, `failure-${++failures}`);
          throw error;
        }
      });
      return failures === failuresBefore;
    };
    try {
      await body({ browser, step });
    } catch (error) {
      failures++;
      throw error;
    } finally {
      await browser.close();
      // The report needs a moment. Brokers and their clients would keep this process alive; its exit ends them.
      setTimeout(() => process.exit(failures ? 1 : undefined), 500);
    }
  });
}

async function keepPages(browser, name) {
  for (const [index, page] of browser
    .contexts()
    .flatMap((context) => context.pages())
    .entries()) {
    const path = join(results, `${name}-${index}`);
    try {
      writeFileSync(`${path}.html`, `<!-- ${page.url()} -->\n${await page.content()}`);
      await page.screenshot({ path: `${path}.png`, timeout: 10_000 });
    } catch (error) {
      console.log(`no screenshot of ${page.url()}: ${error.message}`);
    }
  }
}
