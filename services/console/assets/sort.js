// SPDX-License-Identifier: Apache-2.0
// Sorts the rows of a table by the column whose header was pressed, unless the server sorts that table.

// The units that the server writes, in bytes or in milliseconds.
const UNITS = { ms: 1, s: 1e3, min: 6e4, h: 36e5, d: 864e5 };
["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"].forEach((unit, power) => (UNITS[unit] = 1024 ** power));
// Such as `1,204`, `<0.1`, `1.5 KiB/s` or `about 3 min 5 s`.
const AMOUNT = /^(?:about |at least |up to )?(<)?(-?\d[\d,]*(?:\.\d+)?)(?: (\w+)(?: (\d+) (\w+))?)?/;
const collator = new Intl.Collator("en", { numeric: true });
// The chosen column and direction by the table's caption, so that they outlast the updates of a page.
const orders = new Map();
// The position at which the server has written each row.
const positions = new WeakMap();

// What a cell is sorted by, or null if its value is unknown. A `div` holds details below the value.
function valueOf(cell, isNumber) {
  const time = cell.querySelector("time");
  if (time) return Date.parse(time.dateTime);
  const nodes = [...cell.childNodes].filter((node) => node.localName !== "div");
  const text = nodes.map((node) => node.textContent).join("").trim() || cell.textContent;
  if (!isNumber) return text === "" || text === "–" ? null : text;
  const [, below, digits, unit, rest, restUnit] = AMOUNT.exec(text) ?? [];
  if (!digits) return null;
  const number = digits.replaceAll(",", "");
  // Offsets have up to 63 bits.
  if (!unit && /^\d+$/.test(number)) return BigInt(number);
  return number * (UNITS[unit] ?? 1) * (below ? 0.5 : 1) + (rest ?? 0) * (UNITS[restUnit] ?? 0);
}

function compare(one, other, sign) {
  if (one === null || other === null) return (one === null) - (other === null);
  return sign * (typeof one === "string" ? collator.compare(one, other) : (one > other) - (one < other));
}

// Returns the note that a table gets if it shows only a part of its list.
function sort(table) {
  const { label, sign } = orders.get(table.caption.textContent) ?? {};
  const headers = [...table.tHead.rows[0].cells];
  const chosen = headers.find((header) => header.textContent === label);
  for (const header of headers) header.ariaSort = header === chosen ? (sign > 0 ? "ascending" : "descending") : null;
  const rows = [...table.tBodies[0].rows].map((row, index) => {
    if (!positions.has(row)) positions.set(row, index);
    return { row, value: chosen ? valueOf(row.cells[chosen.cellIndex], chosen.matches(".number")) : null };
  });
  rows.sort((one, other) => compare(one.value, other.value, sign) || positions.get(one.row) - positions.get(other.row));
  table.tBodies[0].append(...rows.map(({ row }) => row));

  // The note is below the headers, so that they stay under the pointer.
  table.tHead.rows[1]?.remove();
  const paging = (table.closest(".replicas") ?? table).parentNode.querySelector(":scope > .paging[data-partial]");
  if (!chosen || !(paging || table.matches("[data-partial]"))) return "";
  const textContent = `Only the ${rows.length} rows that are shown here are sorted, not the whole list.`;
  Object.assign(table.tHead.insertRow().insertCell(), { className: "sorted", colSpan: headers.length, textContent });
  return textContent;
}

// Turns the headers into buttons, and restores the orders that the visitor has chosen.
export function sortTables(root) {
  for (const table of root.querySelectorAll("table[data-sortable]:has(tbody > tr + tr)")) {
    for (const header of table.querySelectorAll("thead th:not([data-unsorted], :has(a))")) {
      const button = Object.assign(document.createElement("button"), { type: "button", className: "sort" });
      button.append(...header.childNodes);
      header.append(button);
    }
    if (orders.has(table.caption.textContent)) sort(table);
  }
  return root;
}

// The first press puts the largest number or the latest time first, the second reverses that, and the third undoes both.
document.addEventListener("click", ({ target }) => {
  const header = target.closest("button.sort")?.parentNode;
  if (!header) return;
  const [table, label] = [header.closest("table"), header.textContent];
  const [name, cells] = [table.caption.textContent, `tbody tr > :nth-child(${header.cellIndex + 1})`];
  const first = header.matches(".number") || table.querySelector(`${cells} time`) ? -1 : 1;
  const before = orders.get(name);
  if (before?.label !== label) orders.set(name, { label, sign: first });
  else if (before.sign === first) before.sign = -first;
  else orders.delete(name);
  const note = sort(table);
  const result = header.ariaSort ? `Sorted by ${label}, ${header.ariaSort}.` : "The original order is restored.";
  document.getElementById("announcer").textContent = `${result} ${note}`;
});

sortTables(document);
