// SPDX-License-Identifier: Apache-2.0
// Uses a page as a person without a mouse does: only keys move the focus.

import assert from "node:assert/strict";
import { eventually } from "./waiting.js";

/** More than two rounds through any page of the checks. */
const MAX_TABS = 400;

export const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

/** Presses Tab until an element has the focus, which must be visible on it. */
export async function tabTo(locator) {
  await locator.waitFor();
  for (let tabs = 0; !(await hasFocus(locator)); tabs++) {
    assert.ok(tabs < MAX_TABS, `Tab does not reach ${locator}`);
    await locator.page().keyboard.press("Tab");
  }
  // A part of the page may be replaced at this moment; its focus is then restored.
  await eventually(async () => {
    const style = await locator.evaluate((element) => {
      const { outlineStyle, boxShadow } = getComputedStyle(element);
      return { outlineStyle, boxShadow };
    });
    assert.notDeepEqual(style, { outlineStyle: "none", boxShadow: "none" }, `${locator} does not show its focus`);
  });
}

/** Presses keys that open another page, and waits until its scripts have run. */
export async function navigateByKeys(page, ...keys) {
  const loaded = page.waitForEvent("load");
  for (const key of keys) await page.keyboard.press(key);
  await loaded;
}

/** Goes to a link or a button that opens another page, and presses Enter. */
export async function open(locator) {
  await tabTo(locator);
  await navigateByKeys(locator.page(), "Enter");
}

/** Goes to a field, and replaces its text. */
export async function typeInto(locator, text) {
  await tabTo(locator);
  await locator.page().keyboard.press("ControlOrMeta+A");
  await locator.page().keyboard.press("Backspace");
  await locator.page().keyboard.type(text);
}
