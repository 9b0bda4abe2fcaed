
// Throughput and latency charts.

/** The minimum time span of a chart, in seconds. A line with only a few samples is misleading. */
const MIN_SPAN = 60;

const WIDTH = 300;
const HEIGHT = 64;

const inMillis = (time) => (time === null ? '–' : `${count(time)} ms`);

/** Draws all charts. `ago` holds the age of each sample in seconds. */
function drawCharts({ ago, rates, times }) {
  const charts = byId('charts');
  const all = [
    ...rates.map(({ what, line }) => ({ what, line, now: count(line.at(-1) ?? 0), detail: '', shown: count })),
    ...times.map(({ what, line, half, most }) => {
      return { what, line, now: inMillis(half), detail: `median; p99 ${inMillis(most)}`, shown: inMillis };
    }),
  ];
  while (charts.children.length < all.length) charts.append(newChart());
  while (charts.children.length > all.length) charts.lastChild.remove();
  all.forEach((chart, at) => drawChart(charts.children[at], chart, ago));
}

function newChart() {
  const figure = document.createElement('figure');
  const svg = svgElement('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  svg.append(svgElement('path', { class: 'area' }), svgElement('path', {}));
  const row = (...names) => {
    const created = element('p', '', { className: 'row' });
    created.append(...names.map((className) => element('span', '', { className })));
    return created;
  };
  figure.append(element('figcaption', ''), row('now', 'detail'), svg, row('since', 'peak', 'end'));
  return figure;
}

function drawChart(figure, { what, line, now, detail, shown }, ago) {
  const known = line.filter((value) => value !== null);
  const span = Math.max(MIN_SPAN, ago[0] ?? 0);
  const [area, stroke] = figure.querySelectorAll('path');
  const runs = steps(ago, line, span, Math.max(0.01, ...known));
  stroke.setAttribute('d', runs.map(({ path }) => path).join(''));
  area.setAttribute('d', runs.map(({ path, start }) => `${path}V${HEIGHT}H${start}Z`).join(''));
  const texts = {
    figcaption: what,
    '.now': now,
    '.detail': detail,
    '.since': `${Math.round(span / 60)} min ago`,
    '.peak': known.length ? `peak ${shown(Math.max(...known))}` : '',
    '.end': 'now',
  };
  Object.entries(texts).forEach(([where, text]) => setText(figure.querySelector(where), text));
}

/** Draws steps, because each value covers one sampling interval. A missing value leaves a gap. */
function steps(ago, line, span, most) {
  const x = (at) => (WIDTH * (1 - ago[at] / span)).toFixed(1);
  const runs = [];
  line.forEach((value, at) => {
    if (value === null) return;
    const y = (HEIGHT - 1 - (value / most) * (HEIGHT - 3)).toFixed(1);
    if (at === 0 || line[at - 1] === null) runs.push({ start: x(at), path: `M${x(at)},${y}` });
    runs.at(-1).path += `V${y}H${x(at + 1)}`;
  });
  return runs;
}

function svgElement(tag, attributes) {
  const created = document.createElementNS('http://www.w3.org/2000/svg', tag);
  Object.entries(attributes).forEach(([name, value]) => created.setAttribute(name, value));
  return created;
}
