// SPDX-License-Identifier: Apache-2.0
// Finds faults of accessibility and layout in the page that is open.

import { load } from "./packages.js";

/** A phone, a laptop and a large monitor, each in both themes. */
export const VIEWS = [
  { width: 360, height: 740 },
  { width: 1366, height: 650 },
  { width: 2560, height: 1300 },
].flatMap((size) => ["light", "dark"].map((colorScheme) => ({ size, colorScheme })));

/** The faults of the open page in each view. Keeps screenshots whose paths begin with `prefix`. */
export async function faultsInViews(page, prefix, views = VIEWS) {
  const [faults, before] = [[], page.viewportSize()];
  for (const { size, colorScheme } of views) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${prefix}-${size.width}-${colorScheme}.png`, fullPage: true });
    faults.push(...(await layoutFaults(page)).map((fault) => `${size.width} ${colorScheme}: ${fault}`));
  }
  await page.setViewportSize(before);
  return faults;
}

/** The findings of axe-core (WCAG 2.2 AA and best practices), cut-off texts, and sideways scrolling. */
export async function layoutFaults(page) {
  const faults = await page.evaluate(geometryFaults);
  await page.evaluate((await load("axe-core")).source);
  const { violations } = await page.evaluate(() => {
    const tags = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"];
    return window.axe.run({ runOnly: tags, resultTypes: ["violations"] });
  });
  for (const { id, nodes } of violations) {
    const reason = nodes[0].failureSummary.replace(/\s+/g, " ");
    faults.push(`axe ${id}, ${nodes.length} element(s), first ${nodes[0].html.slice(0, 160)}: ${reason}`);
  }
  return faults;
}

/** Runs in the page. */
function geometryFaults() {
  const faults = new Set();
  const root = document.documentElement;
  if (root.scrollWidth > root.clientWidth) {
    faults.add(`the page scrolls sideways: ${root.scrollWidth} pixels in ${root.clientWidth}`);
  }
  const isOnlyForScreenReaders = (box) => box.width <= 1 && box.height <= 1;
  // A list of records shows the start of each key and value, with an ellipsis and a link to the whole record.
  const isPreview = (element, style) =>
    style.textOverflow === "ellipsis" && element.closest("tr")?.querySelector("a[href*='/records/']");

  /** The ancestor that hides a part of a text, where scrolling cannot show it. */
  function clippingAncestor(parent, text) {
    let [horizontal, vertical] = [true, true];
    for (let element = parent; element !== root; element = element.parentElement) {
      const [style, box] = [getComputedStyle(element), element.getBoundingClientRect()];
      if (style.display === "contents") continue;
      if (isOnlyForScreenReaders(box) || isPreview(element, style)) return null;
      horizontal &&= !/auto|scroll/.test(style.overflowX);
      vertical &&= !/auto|scroll/.test(style.overflowY);
      const isWider = text.left < box.left - 1 || text.right > box.right + 1;
      const isHigher = text.top < box.top - 2 || text.bottom > box.bottom + 2;
      if (horizontal && style.overflowX !== "visible" && isWider) return element;
      if (vertical && style.overflowY !== "visible" && isHigher) return element;
    }
    return horizontal && text.left + scrollX < -1 && text.right + scrollX > 0 ? root : null;
  }

  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const range = document.createRange();
  while (texts.nextNode()) {
    const { data, parentElement } = texts.currentNode;
    range.selectNodeContents(texts.currentNode);
    const text = range.getBoundingClientRect();
    if (!data.trim() || !text.width || !parentElement.checkVisibility({ visibilityProperty: true })) continue;
    const ancestor = clippingAncestor(parentElement, text);
    if (ancestor)
      faults.add(`<${ancestor.localName} class="${ancestor.classList}"> cuts off "${data.trim().slice(0, 40)}"`);
  }
  return [...faults].slice(0, 10);
}
