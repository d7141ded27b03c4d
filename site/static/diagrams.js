/* global document */
// Replaces each mermaid code block with its diagram. A block that has an error stays as text.
async function drawDiagrams() {
  const { mermaid } = /** @type {any} */ (globalThis);
  mermaid.initialize({ startOnLoad: false, theme: 'neutral', suppressErrorRendering: true });
  for (const [index, block] of document.querySelectorAll('.highlight-mermaid').entries()) {
    const { svg } = await mermaid.render(`diagram-${index}`, block.textContent);
    block.outerHTML = `<div class="diagram">${svg}</div>`;
  }
}
drawDiagrams();
