// SPDX-License-Identifier: Apache-2.0
// Waits for conditions instead of for times.

import { setTimeout as sleep } from "node:timers/promises";

/** Timeout of each wait. A busy machine with two cores and an unoptimised build stay far below it. */
export const PATIENCE_MS = Number(process.env.ODRADEK_PATIENCE_MS ?? 120_000);

/** Repeats `attempt` until it does not throw, and returns its result. After the timeout it throws the last error. */
export async function eventually(attempt, limitMs = PATIENCE_MS) {
  const deadline = performance.now() + limitMs;
  for (let pauseMs = 20; ; pauseMs = Math.min(2 * pauseMs, 500)) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
    await sleep(pauseMs);
  }
}
