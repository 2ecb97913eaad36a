// Edits the calendar by mouse or arrow keys, and fetches an earnings estimate after each change.
const form = document.getElementById('hours'), estimate = document.getElementById('estimate');
const hours = [...form.querySelectorAll('.week input')];
let timer, asking, brush;

async function ask() {
  const { signal } = asking = new AbortController();
  const slow = setTimeout(() => estimate.textContent = 'Reading last week’s auctions…', 500);
  try {
    const answer = await fetch(location.pathname + '?part=estimate&' + new URLSearchParams(new FormData(form)), { signal });
    if (!answer.ok) throw new Error(answer.statusText);
    estimate.innerHTML = await answer.text();
  } catch (e) {
    if (!signal.aborted) estimate.textContent = 'No estimate: ' + e.message;
  }
  clearTimeout(slow);
}

function changed() {
  asking?.abort();
  clearTimeout(timer);
  timer = setTimeout(ask, 150);
}

form.querySelector('[data-unset]')?.setAttribute('value', Intl.DateTimeFormat().resolvedOptions().timeZone);
form.addEventListener('input', changed);
addEventListener('pointerup', () => brush = null);
hours.forEach((hour, i) => {
  hour.tabIndex = i ? -1 : 0;
  hour.onfocus = () => hours.forEach(h => h.tabIndex = h === hour ? 0 : -1);
  hour.onpointerdown = () => brush = { from: i, was: hours.map(h => h.checked) };
  hour.onpointerenter = e => {
    if (!brush || e.pointerType !== 'mouse') return;
    const between = (k, axis) => (axis(k) - axis(brush.from)) * (axis(k) - axis(i)) <= 0;
    const painted = k => i !== brush.from && between(k, n => n % 24) && between(k, n => Math.floor(n / 24));
    hours.forEach((h, k) => h.checked = painted(k) ? !brush.was[brush.from] : brush.was[k]);
    changed();
  };
  hour.onkeydown = e => {
    const [across, down] = hours[0].offsetTop === hours[1].offsetTop ? [1, 24] : [24, 1];
    const step = { ArrowLeft: -across, ArrowRight: across, ArrowUp: -down, ArrowDown: down }[e.key];
    if (!step) return;
    e.preventDefault();
    hours[i + step]?.focus();
  };
});
