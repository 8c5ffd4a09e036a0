// Draws a time series as an SVG bar chart.
import { h } from './dom.js';

/**
 * Draws one bar per time interval, with failures stacked on top in their own colour. `label` describes the chart for
 * screen readers.
 *
 * @param {{ at: number, good: number, bad: number }[]} steps
 */
export function bars(steps, { label, height = 28, tip }) {
  const highest = Math.max(1, ...steps.map(({ good, bad }) => good + bad));
  const scaled = (value) => (value === 0 ? 0 : Math.max((value / highest) * height, 1.5));
  const shapes = steps.map(({ good, bad, at }, n) => {
    const [up, top] = [scaled(good), scaled(bad)];
    const one = (tall, y, kind) => tall > 0 && h('rect', { class: kind, x: n * 4, y, width: 3, height: tall });
    const space = tip && h('rect', { class: 'space', x: n * 4, y: 0, width: 4, height }, svgTitle(tip({ good, bad, at })));
    return [one(up, height - up, 'flow'), one(top, height - up - top, 'fault'), space];
  });
  return h(
    'svg',
    {
      class: 'bars',
      viewBox: `0 0 ${steps.length * 4} ${height}`,
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': label,
    },
    shapes,
  );
}

function svgTitle(text) {
  const title = document.createElementNS('http://www.w3.org/2000/svg', 'title');
  title.textContent = text;
  return title;
}
