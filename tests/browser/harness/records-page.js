// SPDX-License-Identifier: Apache-2.0
// Reads the page with the records of a topic.

import assert from "node:assert/strict";

export const recordsTable = (page) => page.getByRole("table", { name: "Records", exact: true });

/** The rows that are drawn, without the header. */
export const recordRows = (page) => recordsTable(page).locator("tbody").getByRole("row");

/** Waits until a search or a tail has this state. Fails at once if it has failed. */
export async function untilState(page, state) {
  const status = page.locator(`#records-status:is([data-state=${state}], [data-state=failed])`);
  await status.waitFor({ state: "attached" });
  assert.equal(await status.getAttribute("data-state"), state, await page.locator("#records-error").textContent());
}

/** The state of a search or a tail, and the numbers that the visitor reads in its status. */
export async function readStatus(page) {
  const [state, text] = await page.locator("#records-status").evaluate((it) => [it.dataset.state, it.textContent]);
  const number = (word) => Number(new RegExp(`${word} ([\\d,]+)`).exec(text)?.[1].replaceAll(",", "") ?? 0);
  return { state, text, received: number("(?:Received|Found)"), dropped: number("Dropped") };
}

/** Opens a tail, and waits until it has all records that are written from now on. */
export async function follow(page, topic) {
  await page.goto(`/topics/${topic}?follow=1`);
  await untilState(page, "following");
}

/** Scrolls through the whole table, and returns `PARTITION:OFFSET` of each row. */
export function scrollThroughRecords(page) {
  return page.getByRole("region", { name: "Rows of the records" }).evaluate(async (box) => {
    const rows = [];
    for (let top = 0; top < box.scrollHeight; top += box.clientHeight) {
      box.scrollTop = top;
      await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
      box.querySelectorAll("tbody tr").forEach((row, index) => {
        rows[row.ariaRowIndex ? row.ariaRowIndex - 2 : index] = row.dataset.record;
      });
    }
    return rows;
  });
}
