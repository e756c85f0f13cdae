// SPDX-License-Identifier: Apache-2.0
// Marks the texts of the filter in the keys, values and columns of records.

// In one row or record. A single letter can match 100,000 times in a large value.
const MAX_MARKS = 500;
const marks = JSON.parse(document.getElementById("records")?.dataset.marks ?? "[]");

export function markMatches(root) {
  let left = MAX_MARKS;
  for (const { field, text } of marks) {
    for (const part of root.querySelectorAll("[data-field]")) {
      if (field && field !== part.dataset.field) continue;
      // The walker also visits the rest of a node that was split.
      const walker = document.createTreeWalker(part, NodeFilter.SHOW_TEXT);
      while (left > 0 && walker.nextNode()) {
        const start = walker.currentNode.data.indexOf(text);
        if (start < 0 || walker.currentNode.parentElement.closest("mark, .badge")) continue;
        const [match, mark] = [walker.currentNode.splitText(start), document.createElement("mark")];
        match.splitText(text.length);
        match.replaceWith(mark);
        mark.append(match);
        left--;
      }
    }
  }
  return root;
}

document.querySelectorAll("#records tbody tr").forEach(markMatches);
