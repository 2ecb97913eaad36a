// Plots the lines of a job's output that look like "step 12: loss 0.53" or "step=12 loss=0.53 lr=1e-4".
const section = document.getElementById('curves'), curves = new Map(), maxCurves = 6, maxPoints = 2000, maxLine = 1000;
const stepPattern = /\b(?:step|epoch|iter(?:ation)?)\W{1,3}(\d+)(?:\/\d+)?/i;
const valuePattern = /([a-z][a-z_ ]{0,30}?)["']?[ :=]+(-?\d+(?:\.\d+)?(?:e[-+]?\d+)?)/gi;
const splitPrefix = new RegExp(section.dataset.split);
const number = new Intl.NumberFormat('en', { maximumSignificantDigits: 4, maximumFractionDigits: 0, roundingPriority: 'morePrecision', useGrouping: false }).format;
let rest = '';

// A curve has up to two lines on the same axes: a metric in training, and the same metric on held-out data.
function draw({ metric, figure, lines }) {
  const all = lines.flatMap(line => line.points), steps = all.map(p => p[0]), values = all.map(p => p[1]);
  const first = Math.min(...steps), last = Math.max(...steps), low = Math.min(...values), high = Math.max(...values);
  const at = ([step, value]) => `${100 * (step - first) / (last - first || 1)},${95 - 90 * (value - low) / (high - low || 1)}`;
  lines.forEach(({ name, points }, i) => {
    const polyline = figure.querySelectorAll('polyline')[i], key = figure.querySelectorAll('.key')[i];
    // A single point is drawn as a line of no length.
    polyline.setAttribute('points', [...points.slice(0, 1), ...points].map(at).join(' '));
    polyline.classList.toggle('single', points.length === 1);
    Object.assign(key, { hidden: !name, textContent: name && `${name} ${number(points.at(-1)[1])}` });
  });
  figure.querySelector('svg').ariaLabel = `${lines.map(line => line.name).filter(Boolean).join(' and ')} from step ${first} to step ${last}`;
  const texts = [`step ${first}`, `low ${number(low)}, high ${number(high)}`, `step ${last}`];
  figure.querySelectorAll('p span').forEach((e, i) => e.textContent = texts[i]);
  // A metric that the module also reports already has a chart, which includes the steps before this page was opened.
  const reported = [...document.querySelectorAll('#metrics figcaption span')].map(e => e.firstChild?.data?.trim().replace(splitPrefix, ''));
  if (reported.includes(metric)) figure.remove();
  else if (first < last && !figure.isConnected) section.append(figure);
  section.parentNode.hidden = !section.children.length;
}

function add(name, step, value) {
  const metric = name.replace(splitPrefix, ''), isValidation = Boolean(name.match(splitPrefix)?.[1]);
  if (!Number.isFinite(value) || !curves.has(metric) && curves.size === maxCurves) return;
  if (!curves.has(metric)) {
    const figure = document.getElementById('curve').content.firstElementChild.cloneNode(true);
    curves.set(metric, { metric, figure, lines: [{ name: '', points: [] }, { name: '', points: [] }] });
  }
  const curve = curves.get(metric), line = curve.lines[isValidation ? 1 : 0];
  line.name = name;
  // A task that resumes from a snapshot repeats steps.
  while (line.points.length && line.points.at(-1)[0] >= step) line.points.pop();
  if (line.points.length >= maxPoints) line.points = line.points.filter((_, i) => i % 2 === 0);
  line.points.push([step, value]);
  curve.frame ||= requestAnimationFrame(() => { curve.frame = 0; draw(curve); });
}

export function plot(text) {
  const lines = (rest + text).split('\n');
  rest = lines.pop().slice(0, maxLine);
  for (const line of lines.map(line => line.slice(0, maxLine))) {
    const step = line.match(stepPattern);
    if (!step) continue;
    for (const [, name, value] of line.replace(stepPattern, '').matchAll(valuePattern)) add(name.trim(), +step[1], +value);
  }
}
