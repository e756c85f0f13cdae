// SPDX-License-Identifier: Apache-2.0
// The keys, the switch of the theme, and the buttons that copy text.

const byId = (id) => document.getElementById(id);
const KEYS_OFF = "odradek-keys-off";
// How long `g` waits for its second key.
const SEQUENCE_MS = 1500;

// Keys of one character can be turned off, since speech input triggers them (WCAG 2.1.4).
const useKeys = byId("use-keys");
try {
  useKeys.checked = !localStorage.getItem(KEYS_OFF);
} catch {
  // The browser refuses storage. The setting lasts until the next page.
}
useKeys.addEventListener("change", () => localStorage.setItem(KEYS_OFF, useKeys.checked ? "" : "true"));
byId("show-keys").addEventListener("click", () => byId("keys").showModal());

// Moves the focus to the first link of the next or the previous row. With an open record, opens that row.
function moveByRow(step) {
  const button = document.querySelector(`#panel:not([hidden]) [data-step="${step}"]`);
  if (button) return button.click();
  const rows = [...document.querySelectorAll("main tbody tr")].filter((row) => row.querySelector("a[href]"));
  const current = rows.indexOf(document.activeElement.closest("tr"));
  rows[current < 0 ? 0 : current + step]?.querySelector("a[href]").focus();
}

function focusSearch() {
  const field = document.querySelector("input[type=search], [data-search]");
  if (!field) return location.assign(`${document.querySelector(".brand").href}topics#search`);
  field.focus();
  field.select();
}
if (location.hash === "#search" && document.querySelector("input[type=search]")) focusSearch();

const ACTIONS = new Map([
  ["/", focusSearch],
  ["j", () => moveByRow(1)],
  ["k", () => moveByRow(-1)],
  ["?", () => byId("keys").showModal()],
]);

let sequenceEnd = 0;
document.addEventListener("keydown", (event) => {
  if (!useKeys.checked || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.target.closest("input:not([type=checkbox]), textarea, select, dialog")) {
    if (event.key === "ArrowDown" && event.target.matches("input[type=search]")) {
      event.preventDefault();
      moveByRow(1);
    }
    return;
  }
  const isSecond = event.timeStamp < sequenceEnd;
  sequenceEnd = !isSecond && event.key === "g" ? event.timeStamp + SEQUENCE_MS : 0;
  if (isSecond) {
    [...document.querySelectorAll("a[data-key]")].find((link) => link.dataset.key === event.key)?.click();
  } else if (ACTIONS.has(event.key)) {
    event.preventDefault();
    ACTIONS.get(event.key)();
  }
});

// The theme is in a cookie, so that the server writes it into the next page, which never shows the other one first.
byId("theme").addEventListener("click", (event) => {
  const root = document.documentElement;
  // The first press always changes what the visitor sees.
  const order = matchMedia("(prefers-color-scheme: dark)").matches ? ["light", "dark"] : ["dark", "light"];
  const theme = order[order.indexOf(root.dataset.theme) + 1] ?? "system";
  root.dataset.theme = theme;
  document.cookie = `odradek-theme=${theme}; Path=${event.target.dataset.cookiePath}; Max-Age=31536000; SameSite=Lax`;
  event.target.textContent = `Theme: ${theme}`;
});

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy]")) return;
  const text = target.closest(".copyable").querySelector("pre");
  try {
    await navigator.clipboard.writeText(text.textContent);
    target.textContent = "Copied";
  } catch {
    // Pages of plain HTTP have no clipboard outside of loopback.
    getSelection().selectAllChildren(text);
    target.textContent = "Selected";
  }
  byId("announcer").textContent = target.textContent;
  setTimeout(() => (target.textContent = "Copy"), 2000);
});
