// SPDX-License-Identifier: Apache-2.0
// Prints measurements beside their goals.

import assert from "node:assert/strict";
import { isShort } from "./check.js";

const missed = [];

/** Prints a figure. `goal` is its maximum; a figure without one is only for information. */
export function report(label, value, unit, goal) {
  const isMissed = goal !== undefined && !(value <= goal);
  const comparison = goal === undefined ? "" : `  goal ${goal} ${unit}${isMissed ? "  MISSED" : ""}`;
  console.log(
    `${label.padEnd(76)}${value.toFixed(Number.isInteger(value) ? 0 : 1).padStart(8)} ${unit.padEnd(2)}${comparison}`,
  );
  if (isMissed) missed.push(label);
}

/** The last step of a check with figures. The short form is for unoptimised builds, so it has none. */
export async function assertGoals(step) {
  if (!isShort) await step("all goals are met", () => assert.deepEqual(missed, []));
}

/** The milliseconds that `action` takes. */
export async function timed(action) {
  const started = performance.now();
  await action();
  return performance.now() - started;
}

/** The value that this fraction of the values does not exceed. */
export const percentile = (values, fraction) =>
  [...values].sort((a, b) => a - b)[Math.ceil(fraction * values.length) - 1];
