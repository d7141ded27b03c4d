/* global document */
// Gives each cell its column's heading, which site.css shows when a phone stacks the cells.
for (const table of document.querySelectorAll('article table.docutils')) {
  const headings = [...table.querySelectorAll('thead th')].map((heading) => heading.textContent);
  table.classList.add('labeled');
  for (const cell of table.querySelectorAll('td')) cell.dataset.label = headings[cell.cellIndex];
}
