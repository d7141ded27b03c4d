/* global document */
// Replaces each mermaid code block with its diagram. A block that has an error stays as text.
async function drawDiagrams() {
  const { mermaid } = /** @type {any} */ (globalThis);
  // Narrow participants keep the text legible on a phone.
  const sequence = { mirrorActors: false, width: 100, height: 40, actorMargin: 30, diagramMarginX: 10 };
  const themeVariables = { primaryColor: '#e3eef8', primaryBorderColor: '#27597f', tertiaryColor: '#f8f9fb' };
  mermaid.initialize({ startOnLoad: false, theme: 'base', themeVariables, sequence, suppressErrorRendering: true });
  for (const [index, block] of document.querySelectorAll('.highlight-mermaid').entries()) {
    const { svg } = await mermaid.render(`diagram-${index}`, block.textContent);
    block.className = 'diagram';
    block.innerHTML = svg;
    // A wide diagram scrolls instead of shrinking until its text is illegible.
    const drawing = /** @type {SVGSVGElement} */ (block.firstElementChild);
    drawing.style.minWidth = `${drawing.viewBox.baseVal.width * 0.55}px`;
  }
}
drawDiagrams();
