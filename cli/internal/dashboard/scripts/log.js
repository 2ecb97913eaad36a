// Streams a job's output into the page.
import { plot } from './curves.js';
import { listen } from './live.js';

const log = document.getElementById('log'), text = new TextDecoder(), maxPieces = 2000;
listen(location.pathname + '/log', {
  end: e => e.target.close(),
  message({ data }) {
    const atEnd = log.scrollTop + log.clientHeight >= log.scrollHeight - 8;
    log.parentNode.hidden = false;
    const piece = text.decode(Uint8Array.from(atob(data), c => c.charCodeAt(0)), { stream: true });
    log.append(piece);
    plot(piece);
    if (log.childNodes.length > maxPieces) log.firstChild.remove();
    if (atEnd) log.scrollTop = log.scrollHeight;
  },
});
