// SPDX-License-Identifier: Apache-2.0
// Replaces parts of the page by fresh HTML from the server: the results of `form[data-replace]` while the visitor
// types, and each `[data-live]` at an interval.

import { sortTables } from "./sort.js";
import { localizeTimes } from "./times.js";

const byId = (id) => document.getElementById(id);
// Longer than the console waits for a broker.
const REQUEST_LIMIT_MS = 40_000;
const FOCUSABLE = "a[href], button, summary, input, select, textarea, [tabindex]";

// The only way from text to HTML. It is private to this module, and only gets the console's own pages.
const policy = globalThis.trustedTypes?.createPolicy("console-page", { createHTML: (text) => text });

// Requests a page of the console. `isRefresh` marks a request that the visitor has not caused.
export async function load(url, isRefresh) {
  const response = await fetch(url, {
    mode: "same-origin",
    headers: isRefresh ? { "odradek-refresh": "true" } : {},
    signal: AbortSignal.timeout(REQUEST_LIMIT_MS),
  }).catch(() => Promise.reject(new Error("The console does not respond.")));
  // The session has ended. The server leads to the login, and back to this page.
  if (response.status === 401) location.reload();
  if (!response.headers.get("content-type")?.startsWith("text/html")) throw new Error("The response is no page.");
  const text = await response.text();
  return sortTables(localizeTimes(new DOMParser().parseFromString(policy?.createHTML(text) ?? text, "text/html")));
}

// Replaces the content of a part. Open details stay open, and the focus stays on the same link or control.
function replace(id, page) {
  const [part, fresh] = [byId(id), page.getElementById(id)];
  if (!fresh) throw new Error(page.querySelector("[role=alert]")?.textContent ?? "The page has changed; reload it.");
  const name = (element) => element.id || element.getAttribute("href") || element.textContent;
  const open = new Set([...part.querySelectorAll("details[open] > summary")].map(name));
  for (const summary of fresh.querySelectorAll("summary")) summary.parentNode.open = open.has(name(summary));
  if (part.isEqualNode(fresh)) return;
  const focused = document.activeElement;
  const alike = (root) => [...root.querySelectorAll(FOCUSABLE)].filter((other) => name(other) === name(focused));
  const position = part.contains(focused) ? alike(part).indexOf(focused) : -1;
  const scrolled = [...part.querySelectorAll("[tabindex]")].map((box) => [box.scrollLeft, box.scrollTop]);
  part.replaceChildren(...fresh.childNodes);
  part.querySelectorAll("[tabindex]").forEach((box, index) => box.scrollTo(...(scrolled[index] ?? [0, 0])));
  if (position >= 0) (alike(part)[position] ?? byId("main")).focus({ preventScroll: true });
}

function showFailure(error) {
  const text = error ? `Not up to date. ${error.message}` : "";
  if (byId("stale").textContent === text) return;
  byId("stale").hidden = !error;
  byId("stale").textContent = byId("announcer").textContent = text;
}

// One request at a time: letters that are typed meanwhile go into the next one.
for (const form of document.querySelectorAll("form[data-replace]")) {
  const wanted = () => {
    const url = new URL(form.getAttribute("action") ?? location.pathname, location.href);
    url.search = new URLSearchParams([...new FormData(form)].filter(([, value]) => value !== ""));
    return url.href;
  };
  let isLoading = false;
  form.addEventListener("input", async () => {
    if (isLoading) return;
    isLoading = true;
    try {
      for (let url; url !== wanted(); ) {
        url = wanted();
        const page = await load(url, false);
        for (const id of form.dataset.replace.split(" ")) replace(id, page);
        history.replaceState(null, "", url);
      }
      showFailure(null);
      byId("announcer").textContent = document.querySelector("[data-summary], .empty strong")?.textContent ?? "";
    } catch (error) {
      showFailure(error);
    } finally {
      isLoading = false;
    }
  });
}

const liveParts = () => [...document.querySelectorAll("[data-live]")];
let isPaused = false;
// A click or a selection would be lost with the elements that it began on.
let isPressed = false;
for (const type of ["pointerdown", "pointerup", "pointercancel"]) {
  document.addEventListener(type, (event) => (isPressed = type === "pointerdown" && event.button === 0));
}

function isInUse(part) {
  const isTyping = part.contains(document.activeElement) && document.activeElement.matches("input, textarea, select");
  return isPressed || isTyping || (!getSelection().isCollapsed && getSelection().containsNode(part, true));
}

async function refresh() {
  const url = location.href;
  try {
    const page = await load(url, true);
    // A search has shown newer results meanwhile.
    if (isPaused || url !== location.href) return;
    for (const part of liveParts()) if (part.isConnected && !isInUse(part)) replace(part.id, page);
    showFailure(null);
  } catch (error) {
    showFailure(error);
  }
}

async function keepFresh(seconds) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
    if (!isPaused) await refresh();
  }
}

if (liveParts().length > 0) {
  byId("pause").hidden = false;
  byId("pause").addEventListener("click", ({ target }) => {
    isPaused = !isPaused;
    target.textContent = isPaused ? "Resume updates" : "Pause updates";
  });
  keepFresh(Math.min(...liveParts().map((part) => Number(part.dataset.live))));
}
