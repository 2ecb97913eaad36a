// Replaces parts of the page as the server sends them.

// listen keeps a stream open only while the page is visible, because browsers allow six connections per server.
export function listen(url, handlers) {
  let source;
  const adjust = () => {
    source?.close();
    if (document.hidden) return;
    source = new EventSource(url);
    for (const [name, handler] of Object.entries(handlers)) source.addEventListener(name, handler);
  };
  document.addEventListener('visibilitychange', adjust);
  adjust();
}

function replace(part, html) {
  const next = part.cloneNode();
  next.innerHTML = html;
  if (next.isEqualNode(part)) return;
  const stops = () => [...part.querySelectorAll('a, button, [tabindex]')];
  const name = e => e.href || e.ariaLabel || e.textContent;
  const before = new Map(stops().map(e => [name(e), { focused: e === document.activeElement, left: e.scrollLeft, top: e.scrollTop }]));
  part.replaceChildren(...next.childNodes);
  for (const e of stops()) {
    const was = before.get(name(e));
    if (was) e.scrollTo(was);
    if (was?.focused) e.focus({ preventScroll: true });
  }
}

const [offline, restarted] = ['offline', 'restarted'].map(id => document.getElementById(id));
listen(location.href, {
  open: () => offline.hidden = true,
  error({ target }) { // A browser stops reconnecting only when the server has refused it.
    offline.hidden = target.readyState === EventSource.CLOSED;
    restarted.hidden = !offline.hidden;
  },
  message({ data }) {
    const end = data.indexOf('\n');
    replace(document.getElementById(data.slice(0, end)), data.slice(end + 1));
  },
});
