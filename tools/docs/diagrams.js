// SPDX-License-Identifier: Apache-2.0
// Draws the Mermaid blocks of a page of the site, as GitHub does. The library has 3 MB, so only pages with a diagram load it.
(() => {
  const blocks = [...document.querySelectorAll("code.language-mermaid")];
  if (blocks.length === 0) return;
  const diagrams = blocks.map((block) => ({ source: block.textContent, element: block.parentElement }));
  let drawnTheme;
  let count = 0;

  async function draw() {
    const isDark = ["ayu", "coal", "navy"].some((name) => document.documentElement.classList.contains(name));
    const theme = isDark ? "dark" : "default";
    if (theme === drawnTheme) return;
    drawnTheme = theme;
    mermaid.initialize({ startOnLoad: false, theme });
    for (const { source, element } of diagrams) {
      element.innerHTML = (await mermaid.render(`diagram-${count++}`, source)).svg;
    }
  }

  const library = document.createElement("script");
  // mdBook defines `path_to_root`.
  library.src = `${path_to_root}mermaid.min.js`;
  library.onload = () => {
    draw();
    new MutationObserver(draw).observe(document.documentElement, { attributeFilter: ["class"] });
  };
  document.head.append(library);
})();
