// SPDX-License-Identifier: Apache-2.0
// Opens a record beside the list, while a search or a tail goes on. The content is that of the record's own page.

import { markMatches } from "./marks.js";
import { load } from "./parts.js";

const byId = (id) => document.getElementById(id);
const [panel, title, content] = ["panel", "panel-title", "panel-content"].map(byId);
const body = byId("records")?.tBodies[0];
// `PARTITION:OFFSET`. A long table removes the rows that are not visible, also that of this record.
export let openRecord = null;
let isLoading = false;

const openRow = () => body.querySelector("[aria-current]");

function select(row) {
  openRow()?.removeAttribute("aria-current");
  row?.setAttribute("aria-current", "true");
  openRecord = row?.dataset.record;
  panel.hidden = !row;
}

async function readRecord(url) {
  try {
    const page = await load(url, false);
    return markMatches(page.getElementById("record") ?? page.querySelector("[role=alert]"));
  } catch (error) {
    return error.message;
  }
}

// One request at a time: a key that repeats skips records.
async function open(row) {
  select(row);
  Object.assign(title, { href: row.querySelector("a").href, textContent: `Record ${openRecord}` });
  content.replaceChildren();
  row.scrollIntoView({ block: "nearest" });
  if (!panel.contains(document.activeElement)) panel.focus();
  if (isLoading) return;
  isLoading = true;
  let url, record;
  while (url !== title.href) record = await readRecord((url = title.href));
  isLoading = false;
  content.replaceChildren(record);
  byId("announcer").textContent = title.textContent;
}

function close() {
  const link = openRow()?.querySelector("a");
  select(null);
  (link ?? byId("records-box")).focus();
}

body?.addEventListener("click", (event) => {
  const cell = event.target.closest("td");
  if (!cell || cell.querySelector("input") || event.ctrlKey || event.metaKey || event.shiftKey) return;
  // The visitor has selected text to copy it.
  if (!event.target.closest("a") && !getSelection().isCollapsed) return;
  event.preventDefault();
  open(cell.parentElement);
});

panel?.addEventListener("click", ({ target }) => {
  if (target.id === "panel-close") close();
  const row = target.dataset.step && body.rows[openRow() ? openRow().sectionRowIndex + Number(target.dataset.step) : 0];
  if (row) open(row);
});

document.addEventListener("keydown", ({ key, target }) => {
  if (key === "Escape" && openRecord && !target.closest("dialog, form")) close();
});
