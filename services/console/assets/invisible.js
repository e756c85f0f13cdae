// SPDX-License-Identifier: Apache-2.0
// Shows invisible characters in the rows that scripts build, as `render/invisible.rs` does in pages.

const CHARACTERS =
  String.raw`\p{Cc}\u00ad\u061c\u200b\u200e\u200f\u3164\ufeff\u2028-\u202e\u2060-\u206f\u{e0000}-\u{e007f}` +
  String.raw`\u034f\u115f\u1160\u17b4\u17b5\u180e\uffa0\ufff0-\ufffb\u{1bca0}-\u{1bca3}\u{1d173}-\u{1d17a}`;
const INVISIBLE = new RegExp(`(?![\t\n\r])[${CHARACTERS}]`, "gu");
/** Marks in one text, more than fit into a cell. Further invisible characters are replaced. */
const MAX_MARKS = 20;

export function markInvisible(root) {
  const [walker, texts] = [document.createTreeWalker(root, NodeFilter.SHOW_TEXT), []];
  while (walker.nextNode()) if (walker.currentNode.data.search(INVISIBLE) >= 0) texts.push(walker.currentNode);
  for (const text of texts) {
    let count = 0;
    text.data = text.data.replace(INVISIBLE, (character) => (count++ < MAX_MARKS ? character : "\ufffd"));
    for (const { 0: character, index } of [...text.data.matchAll(INVISIBLE)].reverse()) {
      const [found, mark] = [text.splitText(index), document.createElement("span")];
      found.splitText(character.length);
      mark.dataset.invisible = `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}`;
      found.replaceWith(mark);
      mark.append(found);
    }
  }
  return root;
}
