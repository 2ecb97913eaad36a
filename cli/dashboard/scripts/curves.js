// Plots the lines of a job's output that look like "step 12: loss 0.53" or "step=12 loss=0.53 lr=1e-4".
const section = document.getElementById('curves'), curves = new Map(), maxCurves = 6, maxPoints = 2000, maxLine = 1000;
const stepPattern = /\b(?:step|epoch|iter(?:ation)?)\W{1,3}(\d+)(?:\/\d+)?/i;
const valuePattern = /([a-z][a-z_ ]{0,30}?)["']?[ :=]+(-?\d+(?:\.\d+)?(?:e[-+]?\d+)?)/gi;
const number = n => Number(n.toPrecision(4));
let rest = '';

function draw(name, { figure, points }) {
  const values = points.map(p => p[1]), low = Math.min(...values), high = Math.max(...values);
  const first = points[0][0], last = points.at(-1)[0];
  const at = ([step, value]) => `${100 * (step - first) / (last - first || 1)},${95 - 90 * (value - low) / (high - low || 1)}`;
  figure.querySelector('polyline').setAttribute('points', points.map(at).join(' '));
  figure.querySelector('svg').ariaLabel = `${name} from step ${first} to step ${last}`;
  const texts = [name, number(values.at(-1)), `step ${first}`, `low ${number(low)}, high ${number(high)}`, `step ${last}`];
  figure.querySelectorAll('span, b').forEach((e, i) => e.textContent = texts[i]);
  if (points.length > 1 && !figure.isConnected) section.append(figure);
  section.parentNode.hidden = !section.children.length;
}

function add(name, step, value) {
  if (!Number.isFinite(value) || !curves.has(name) && curves.size === maxCurves) return;
  if (!curves.has(name)) curves.set(name, { figure: document.getElementById('curve').content.firstElementChild.cloneNode(true), points: [] });
  const curve = curves.get(name);
  // A task that resumes from a snapshot repeats steps.
  while (curve.points.length && curve.points.at(-1)[0] >= step) curve.points.pop();
  if (curve.points.length >= maxPoints) curve.points = curve.points.filter((_, i) => i % 2 === 0);
  curve.points.push([step, value]);
  curve.frame ||= requestAnimationFrame(() => { curve.frame = 0; draw(name, curve); });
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
