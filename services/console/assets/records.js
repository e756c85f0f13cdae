// SPDX-License-Identifier: Apache-2.0
// Continues a search or follows a topic: reads a stream of the API, and draws the visible rows of the table.
// A record stays a line of text until its row is visible, so thousands a second cost little.

import { markInvisible } from "./invisible.js";
import { markMatches } from "./marks.js";
import { openRecord } from "./panel.js";
import { localizeTimes } from "./times.js";

// Rows in memory, each with at most 5 KB. A search stops there; a tail forgets the oldest ones.
const MAX_ROWS = 10000;
// Rows that are drawn beyond the visible ones, so that Tab, `j` and `k` always find a next one.
const EXTRA_ROWS = 4;
const DRAW_INTERVAL_MS = 200;
// As in selection.rs.
const MAX_UNREAD_BYTES = 20000;
const YEAR_9000_MS = 221845392000000;

const byId = (id) => document.getElementById(id);
const columns = [...document.querySelectorAll("#records th.column")].map((header) => header.textContent);
const number = new Intl.NumberFormat("en-US").format;
const count = (amount, noun) => `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;

function element(name, className, ...children) {
  const created = document.createElement(name);
  if (className) created.className = className;
  // Strings become text nodes.
  created.append(...children);
  return created;
}

// Offsets and timestamps have 64 bits, so they stay text. They come before any content of the record.
function parseRecord(line) {
  return JSON.parse(line.replace(/"offset":(-?\d+),"timestamp":(-?\d+)/, '"offset":"$1","timestamp":"$2"'));
}

function timeOf(digits) {
  if (digits === "-1") return "–";
  if (BigInt(digits) < 0 || BigInt(digits) >= YEAR_9000_MS) return digits;
  const time = Object.assign(element("time"), { dateTime: new Date(Number(digits)).toISOString() });
  time.dataset.form = "exact";
  return time;
}

function bytesOf(text, isBase64) {
  return isBase64 ? Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0)) : new TextEncoder().encode(text);
}

// The name of a form, and binary content in that form.
function decode(bytes, isWholeKey) {
  const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0"));
  const keySize = isWholeKey && bytes.length;
  if (keySize === 4 || keySize === 8) return [`int${8 * keySize}`, BigInt.asIntN(8 * keySize, `0x${hex.join("")}`)];
  if (keySize === 16) return ["UUID", hex.join("").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")];
  const runs = String.fromCharCode(...bytes).match(/[ -~]{3,}/g) ?? [];
  return 3 * runs.join("").length >= bytes.length ? ["binary", runs.join(" · ")] : ["hex", hex.join(" ")];
}

// The key, the value or a column, by the rules of content.rs.
function contentCell(record, name, field = name) {
  const [text, isBase64] = [record[name], record[`${name}Base64`]];
  const cell = element("td", `${name} clip`);
  cell.dataset.field = field;
  if (!text) {
    cell.append(element("span", "badge", text === null ? "null" : "empty"));
  } else if (isBase64 || /[^\P{Cc}\t\n\r]/u.test(text)) {
    const [kind, decoded] = decode(bytesOf(text, isBase64), name === "key" && !record.keySize);
    cell.append(element("span", "badge", kind), ` ${decoded}`);
  } else {
    cell.append(element("bdi", "", text));
  }
  if (record[`${name}Size`]) cell.append("…");
  return cell;
}

// The row of a record, as in list.rs.
function createRow(line, topicUrl, mayCopy) {
  const record = parseRecord(line);
  const id = `${record.partition}:${record.offset}`;
  const link = element("a", "", record.offset);
  link.href = `${topicUrl}/records/${record.partition}/${record.offset}`;
  const size = record.value === null ? "–" : number(record.valueSize ?? bytesOf(record.value, record.valueBase64).length);
  const row = element(
    "tr",
    "",
    element("td", "partition number", String(record.partition)),
    element("td", "number", link),
    element("td", "time muted", timeOf(record.timestamp)),
    contentCell(record, "key"),
    ...columns.map((field, index) => contentCell({ column: record.fields[index] ?? "–" }, "column", field)),
    contentCell(record, "value"),
    element("td", "size number muted", size),
  );
  row.dataset.record = id;
  if (mayCopy) {
    const box = Object.assign(element("input"), { type: "checkbox", value: id, ariaLabel: `Select record ${id}` });
    row.prepend(element("td", "", box));
  }
  return markInvisible(markMatches(localizeTimes(row)));
}

// A table of which only the visible rows exist. Space above and below them stands for the others.
class Rows {
  box = byId("records-box");
  table = byId("records");
  body = this.table.tBodies[0];
  copyForm = byId("records-copy");
  // In the order of arrival: rows from the server, and lines.
  items = [...this.body.rows];
  // Number of items that were forgotten. With an index it gives the serial number of an item.
  forgotten = 0;
  // The rows in the table, by serial number.
  drawn = new Map(this.items.entries());
  chosen = new Set();
  rowHeight = 32;

  constructor(isNewestFirst) {
    this.isNewestFirst = isNewestFirst;
    this.box.addEventListener("scroll", () => this.draw());
    // Keys can repeat faster than scroll events come.
    this.box.addEventListener("keydown", () => this.draw());
    new ResizeObserver(() => this.draw()).observe(this.box);
    // Each way to use a link begins with one of these.
    for (const type of ["pointerdown", "focus", "click"]) {
      byId("records-export").addEventListener(type, ({ target }) => (target.href = this.exportUrl(target.href)));
    }
    // A chosen row may be gone when the form is sent.
    this.body.addEventListener("change", ({ target }) => this.chosen[target.checked ? "add" : "delete"](target.value));
    this.copyForm?.addEventListener("formdata", ({ formData }) => {
      formData.delete("record");
      for (const id of this.chosen) formData.append("record", id);
    });
  }

  add(lines) {
    // Rows that the visitor reads stay in their place.
    const isInUse = this.box.scrollTop > 0 || openRecord || this.body.contains(document.activeElement);
    const stays = this.isNewestFirst && isInUse;
    this.items = this.items.concat(lines);
    this.forgotten += this.items.splice(0, this.items.length - MAX_ROWS).length;
    this.draw(stays ? lines.length * this.rowHeight : 0);
  }

  // Selects the rows by their offsets. If those do not fit into a URL, selects all records that match.
  exportUrl(href) {
    const ranges = new Map();
    for (const item of this.items) {
      const [partition, digits] =
        item.dataset?.record.split(":") ?? /"partition":(\d+),"offset":(\d+)/.exec(item).slice(1);
      const offset = BigInt(digits);
      const [first, last] = ranges.get(partition) ?? [offset, offset];
      ranges.set(partition, [offset < first ? offset : first, offset > last ? offset : last]);
    }
    const unread = Array.from(ranges, ([partition, [first, last]]) => `${partition}:${first}-${last + 1n}`).join();
    const url = new URL(href);
    url.searchParams.set("unread", unread.length > MAX_UNREAD_BYTES ? "" : unread);
    return url;
  }

  truncate(length) {
    this.items.length = Math.min(length, this.items.length);
    this.draw();
  }

  draw(shift = 0) {
    const { box, body, items } = this;
    const height = (this.rowHeight = body.rows[0]?.getBoundingClientRect().height || this.rowHeight);
    const top = Math.min(box.scrollTop + shift, items.length * height);
    const visible = Math.ceil(box.clientHeight / height);
    const last = Math.min(items.length, Math.floor(top / height) + visible + EXTRA_ROWS);
    const first = Math.max(0, last - visible - 2 * EXTRA_ROWS);
    const wanted = new Map();
    for (let position = first; position < last; position++) {
      const index = this.isNewestFirst ? items.length - 1 - position : position;
      const row = this.drawn.get(this.forgotten + index) ?? this.rowOf(items[index]);
      row.ariaRowIndex = position + 2;
      wanted.set(this.forgotten + index, row);
    }
    for (const [serial, row] of this.drawn) {
      if (wanted.has(serial)) continue;
      if (row.contains(document.activeElement)) box.focus({ preventScroll: true });
      row.remove();
    }
    // Rows that remain are not moved: they would lose the focus.
    let next = body.firstElementChild;
    for (const row of wanted.values()) {
      if (row === next) next = row.nextElementSibling;
      else body.insertBefore(row, next);
    }
    this.drawn = wanted;
    this.table.ariaRowCount = items.length + 1;
    body.style.setProperty("--above", `${first * height}px`);
    body.style.setProperty("--below", `${(items.length - last) * height}px`);
    if (shift) box.scrollTop = top;
  }

  rowOf(item) {
    const row = typeof item === "string" ? createRow(item, this.table.dataset.topic, this.copyForm) : item;
    row.ariaCurrent = row.dataset.record === openRecord ? "true" : null;
    if (this.copyForm) row.querySelector("input").checked = this.chosen.has(row.dataset.record);
    return row;
  }
}

// Calls `handle` with each line of the response. Throws the server's message.
async function readLines(url, signal, handle) {
  const response = await fetch(url, { signal });
  if (response.status === 401) location.reload();
  if (!response.ok) {
    const problem = await response.json().catch(() => ({ detail: `the response has status ${response.status}` }));
    throw new Error(problem.detail);
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    lines.forEach(handle);
  }
}

// A search or a tail. `state` is searching, following, paused, done, stopped or failed.
class Stream {
  status = byId("records-status");
  control = byId("records-control");
  url = new URL(this.status.dataset.stream, location);
  isTail = this.url.pathname.endsWith("/tail");
  rows = new Rows(this.isTail);
  abort = new AbortController();
  state = this.isTail ? "starting" : "searching";
  // Lines that are not in the table yet.
  pending = [];
  dropped = 0;
  progress = { read: 0, skipped: 0, fraction: 0 };
  // What the server has searched for the page. If the rest does not fit into a URL, the search begins again.
  before = this.url.searchParams.has("unread") ? { ...this.status.dataset } : { ...this.progress, received: 0 };
  received = Number(this.before.received);
  // Where the search can continue, and the number of rows until there.
  checkpoint = { unread: this.url.searchParams.get("unread"), received: this.received };

  async run() {
    this.rows.truncate(this.received);
    if (!this.isTail) this.url.searchParams.set("limit", MAX_ROWS - this.received);
    this.control.addEventListener("click", () => this.press());
    addEventListener("pagehide", () => this.end("stopped"));
    addEventListener("pageshow", ({ persisted }) => persisted && this.isTail && location.reload());
    this.timer = setInterval(() => this.update(), DRAW_INTERVAL_MS);
    this.update();
    const lost = "the connection to the console is lost; reload the page";
    try {
      await readLines(this.url, this.abort.signal, (line) => this.handle(line));
      this.end("failed", lost);
    } catch (error) {
      this.end("failed", error instanceof TypeError ? lost : error.message);
    }
  }

  get isOver() {
    return this.abort.signal.aborted;
  }

  handle(line) {
    if (this.isOver) return;
    if (line.startsWith('{"type":"record"')) {
      this.received++;
      // A paused or hidden page draws nothing.
      if (this.pending.push(line) > 2 * MAX_ROWS) this.pending.splice(0, MAX_ROWS);
      return;
    }
    const message = JSON.parse(line);
    if (this.state === "starting") this.state = "following";
    if (message.type === "dropped") this.dropped += message.records;
    if ("read" in message) this.progress = message;
    if ("unread" in message) this.checkpoint = { unread: message.unread, received: this.received };
    if (message.type === "end") this.end(message.fraction === 1 ? "done" : "stopped");
    if (message.type === "error") this.end("failed", message.detail);
  }

  press() {
    if (!this.isTail) return this.end("stopped");
    this.state = this.state === "paused" ? "following" : "paused";
    this.update();
  }

  end(state, error) {
    if (this.isOver) return;
    const hadFocus = document.activeElement === this.control;
    this.abort.abort();
    clearInterval(this.timer);
    this.state = state;
    const next = byId("records-next");
    const { unread, received } = this.checkpoint;
    if (unread) {
      // The continued search finds the later records again.
      this.rows.add(this.pending.splice(0));
      this.rows.truncate((this.received = received));
      const url = new URL(this.status.dataset.page, location);
      url.searchParams.set("unread", unread);
      next.href = url;
    }
    this.update();
    if (error) {
      byId("records-error").hidden = false;
      byId("records-error").querySelector(".notice div").textContent = `${error[0].toUpperCase()}${error.slice(1)}.`;
    }
    if (hadFocus) (next.hidden ? this.rows.box : next).focus();
  }

  update() {
    const { status, control, state } = this;
    if (state !== "paused" && this.pending.length) this.rows.add(this.pending.splice(0));
    const fraction = Number(this.before.fraction) + (1 - this.before.fraction) * this.progress.fraction;
    const sentences = this.isTail ? this.tailSentences() : this.searchSentences(fraction);
    const skipped = Number(this.before.skipped) + this.progress.skipped;
    if (skipped) sentences.push(`Retention removed ${count(skipped, "offset")} before they were read.`);
    const { unchecked, undecoded } = this.progress;
    if (unchecked) sentences.push(`Left out ${count(unchecked, "record")} that cannot be decoded for the filter.`);
    else if (undecoded) sentences.push("Some records are not decoded.");
    if (this.progress.waiting && !this.isOver) sentences.push("Waiting for the leader of a partition.");
    if (this.progress.waitingForBucket && !this.isOver) sentences.push("Waiting for records from the bucket.");
    if (this.progress.waitingForMemory && !this.isOver) sentences.push("Waiting: the memory for records is at its limit.");
    // Screen readers announce the result, not each step.
    status.ariaLive = this.isOver ? "polite" : "off";
    setText(status, sentences.filter(Boolean).join(" "));
    Object.assign(status.dataset, { state, received: this.received, dropped: this.dropped });
    Object.assign(byId("records-progress"), { value: fraction, hidden: state !== "searching" });
    setText(control, this.isTail ? (state === "paused" ? "Resume" : "Pause") : "Stop");
    control.hidden = this.isOver;
    // An export is a search too, and a session has one at a time.
    byId("records-export").hidden = state === "searching" || !this.rows.items.length;
    byId("records-next").hidden = !(this.isOver && this.checkpoint.unread);
  }

  tailSentences() {
    const { state, received, dropped } = this;
    const shown = this.rows.items.length;
    return [
      { starting: "Connecting.", following: "Live, the newest first.", paused: "Paused." }[state] ?? "Stopped.",
      `Received ${count(received, "record")}.`,
      received > shown && `The table has ${number(shown)} of them.`,
      dropped && `Dropped ${count(dropped, "record")}, since this browser was too slow.`,
    ];
  }

  searchSentences(fraction) {
    const read = Number(this.before.read) + this.progress.read;
    const found = `Found ${number(this.received)} in ${count(read, "record")}.`;
    if (this.state === "searching") return [`Searching, ${Math.floor(fraction * 100)} % read.`, found];
    if (this.progress.complete) return [found, "The search is complete."];
    if (this.state === "done") return [found, "Partitions without a leader are not read."];
    return [
      found,
      this.received >= MAX_ROWS && "That is the limit of a page.",
      `${Math.max(1, Math.ceil((1 - fraction) * 100))} % of the range is not read.`,
      !this.checkpoint.unread && "Choose a partition to see more.",
    ];
  }
}

function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

if (byId("records-status").dataset.stream) new Stream().run();
