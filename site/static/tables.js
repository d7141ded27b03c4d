/* global document */
// Gives each cell of a wide table its column's heading, which site.css shows when a phone stacks the cells.
for (const table of document.querySelectorAll('article table:has(th:nth-child(3))')) {
  const headings = [...table.querySelectorAll('thead th')].map((heading) => heading.textContent);
  table.classList.add('wide');
  for (const cell of table.querySelectorAll('td')) cell.dataset.label = headings[cell.cellIndex];
}
