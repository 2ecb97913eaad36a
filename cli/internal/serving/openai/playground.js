import MarkdownIt from './markdown-it.js';

const $ = (selector, within = document) => within.querySelector(selector);
const base = new URL('v1', location.href).href;
const keyed = !$('#login').hidden;
const number = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 }).format;
const credits = n => n < 0.001 ? `${number(n * 1e6)} µcr` : `${number(n)} cr`;
const time = ms => ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`;
let models = [];
let running; // AbortController of the requests in progress

// A model's reply is untrusted. HTML in it stays text, and an image becomes a link, so that a reply can load nothing.
const markdown = new MarkdownIt({ html: false, breaks: true }).disable('image');
markdown.validateLink = url => /^(https?:\/\/|mailto:)/i.test(url);
markdown.core.ruler.push('attributes', ({ tokens }) => {
  for (const token of tokens.flatMap(token => token.children ?? token)) {
    if (token.type === 'link_open') token.attrs.push(['target', '_blank'], ['rel', 'noopener noreferrer']);
    // The content security policy allows no style attribute, which is how table cells come aligned.
    const alignment = token.attrGet('style');
    if (alignment) token.attrs = [['class', alignment.replace('text-align:', 'align-')]];
  }
});

async function call(path, options) {
  const headers = { 'Content-Type': 'application/json' };
  if (keyed) headers.Authorization = `Bearer ${$('#key').value.trim()}`;
  const response = await fetch(base + path, { headers, ...options }).catch(() => {
    throw new Error('The server is not responding. Is meshctl serve running?');
  });
  if (response.ok) return response;
  const { message, code } = await response.json().then(body => body.error, () => ({ message: `The server returned ${response.status}.` }));
  throw Object.assign(new Error(message), { code });
}

async function* chunks(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ;) {
    const { value, done } = await reader.read();
    if (done) throw new Error('The response ended unexpectedly.');
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const line of lines.filter(line => line.startsWith('data: '))) {
      if (line === 'data: [DONE]') return;
      const chunk = JSON.parse(line.slice(6));
      if (chunk.error) throw new Error(chunk.error.message);
      yield chunk;
    }
  }
}

// The draft function returns the content of the message being typed: its text, after any chosen images.
async function draft() {
  const text = $('#message').value;
  const urls = await Promise.all([...$('#images').files].map(file => new Promise(resolve => {
    const reader = new FileReader();
    reader.onloadend = () => resolve(reader.result ?? 'data:;base64,'); // The server reports a file that was not readable.
    reader.readAsDataURL(file);
  })));
  return urls.length ? [...urls.map(url => ({ type: 'image_url', image_url: { url } })), { type: 'text', text }] : text;
}

const decode = (base64, type) => new Blob([Uint8Array.from(atob(base64), c => c.charCodeAt(0))], { type });

// A thumbnail is a canvas, because the content security policy allows no data URLs.
function thumbnail({ name, url }) {
  const canvas = Object.assign(document.createElement('canvas'), { role: 'img', ariaLabel: name, width: 160, height: 120 });
  createImageBitmap(decode(url.split(',')[1] ?? '')).then(image => {
    const scale = Math.min(canvas.width / image.width, canvas.height / image.height);
    canvas.getContext('2d').drawImage(image, 0, 0, scale * image.width, scale * image.height);
  }, () => canvas.replaceWith(name));
  return canvas;
}

// A generated image is a canvas for the same reason. Its link saves the file itself, which holds the prompt and the settings.
async function figure({ b64_json, seed }, prompt, facts) {
  const file = decode(b64_json, 'image/png');
  const image = await createImageBitmap(file);
  const make = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const canvas = make('canvas', { role: 'img', ariaLabel: prompt, width: image.width, height: image.height });
  canvas.getContext('2d').drawImage(image, 0, 0);
  const caption = make('figcaption', { className: 'muted', textContent: [`Seed ${seed}`, ...facts, ''].join(' · ') });
  caption.append(make('a', { href: URL.createObjectURL(file), download: `image-${seed}.png`, textContent: 'Save' }));
  const result = make('figure', { saved: { figure: [{ b64_json, seed }, prompt, facts] } });
  result.append(canvas, caption);
  return result;
}

// Code snippets use a variable in place of the API key, so that they are safe to share.
const quote = text => `'${text.replaceAll("'", `'\\''`)}'`;
const curl = (path, body) => [`curl ${quote(base + path)}`, ...keyed ? ['-H "Authorization: Bearer $IDLEMESH_API_KEY"'] : [],
  `-H 'Content-Type: application/json'`, `-d ${quote(JSON.stringify(body))}`].join(' \\\n  ');
const pythonClient = `${keyed ? 'import os\n' : ''}from openai import OpenAI

client = OpenAI(base_url=${JSON.stringify(base)}, api_key=${keyed ? 'os.environ["IDLEMESH_API_KEY"]' : '"none"'})`;
const imageSnippets = {
  curl: body => curl('/images/generations', body),
  python: ({ model, prompt, size, ...settings }) => `import base64
${pythonClient}
answer = client.images.generate(
${Object.entries({ model, prompt, size, extra_body: settings }).map(([name, value]) => `    ${name}=${JSON.stringify(value)},\n`).join('')})
with open("image.png", "wb") as file:
    file.write(base64.b64decode(answer.data[0].b64_json))`,
};
const snippets = {
  curl: body => curl('/chat/completions', body),
  python: body => `${pythonClient}
answer = client.chat.completions.create(
${Object.entries(body).map(([name, value]) => `    ${name}=${JSON.stringify(value)},\n`).join('')})
print(answer.choices[0].message.content)`,
  command: ({ model, temperature, max_tokens, messages }) => messages.some(m => Array.isArray(m.content)) ? '# meshctl models ask takes no images. Use curl, Python or meshctl run.' : [
    `meshctl models ask ${quote(model)} --url ${quote(base)} --temperature ${temperature} --max-tokens ${max_tokens}`,
    ...messages.filter(m => m.role === 'system').map(m => `--system=${quote(m.content)}`), '--',
    ...messages.filter(m => m.role !== 'system').map(m => quote(m.content))].join(' '),
};

// A Pane is a chat with one model.
class Pane {
  constructor(label) {
    this.root = $('#panes').appendChild($('#pane').content.firstElementChild.cloneNode(true));
    this.root.ariaLabel = label;
    this.select = $('select', this.root);
    this.chat = $('.chat', this.root);
    this.select.onchange = () => { this.describe(); offerSettings(); };
    for (const button of this.root.querySelectorAll('button')) button.onclick = () => this.copy(button.value);
    this.clear();
  }

  show(selector, text) {
    $(selector, this.root).textContent = text;
    $('.cost', this.root).parentNode.hidden = !this.cost; // Nothing costs anything in a team.
  }

  clear() {
    this.messages = [];
    this.lastImage = undefined; // the request of the latest image, with its seed
    this.cost = 0;
    for (const link of this.chat.querySelectorAll('a[download]')) URL.revokeObjectURL(link.href);
    this.chat.replaceChildren();
    for (const figure of ['.first', '.speed', '.cost']) this.show(figure, '–');
  }

  // The snapshot method returns the chat as data for restore. An element with images carries its own data.
  snapshot(withImages) {
    const lines = [...this.chat.children].map(line => line.saved ?? { className: line.className, text: line.dataset.text ?? line.textContent });
    const figures = ['.first', '.speed', '.cost'].map(selector => [selector, $(selector, this.root).textContent]);
    const state = { model: this.select.value || this.restoredModel, lines, figures, messages: this.messages, cost: this.cost, lastImage: this.lastImage };
    if (withImages) return state;
    const lost = { className: 'muted', text: 'An image was too large to keep across the reload.' };
    state.lines = lines.flatMap(({ figure, images, ...line }) => figure ? [lost] : images ? [line, lost] : [line]);
    state.messages = this.messages.map(m => Array.isArray(m.content) ? { ...m, content: m.content.at(-1).text } : m);
    return state;
  }

  async restore({ model, lines, figures, messages, cost, lastImage }) {
    Object.assign(this, { restoredModel: model, messages, cost, lastImage });
    for (const [selector, text] of figures) this.show(selector, text);
    for (const line of lines) {
      if (line.figure) this.chat.append(await figure(...line.figure));
      else if (line.images) this.sayWithImages(line.text, line.images);
      else if (line.className !== 'assistant') this.say(line.className, line.text);
      else {
        const reply = this.say('assistant', '');
        reply.dataset.text = line.text;
        this.render(reply);
      }
    }
  }

  list(preferred) {
    const chosen = this.select.value || this.restoredModel || preferred?.id;
    const offer = m => m.image ? 'images' : `≈ ${credits(m.credits_per_million_tokens)}/M tokens`;
    this.select.replaceChildren(...models.map(m => new Option(`${m.id} · ${offer(m)}`, m.id, false, m.id === chosen)));
    this.describe();
  }

  get model() { return models.find(m => m.id === this.select.value); }

  get takesImages() { return Boolean(this.model?.input_modalities?.includes('image')); }

  describe() {
    const m = this.model;
    this.show('.about', m ? [m.family, m.quantisation, !m.image && `context ${m.context_length}`, this.takesImages && 'takes images', m.licence, m.replicas ? 'warm' : 'loads on first request'].filter(Boolean).join(' · ') : '');
    for (const element of this.root.querySelectorAll('.for-text')) element.hidden = Boolean(m?.image);
  }

  // An empty setting is left out, so that the model's default applies.
  imageBody(prompt) {
    const numbers = ['steps', 'guidance', 'seed'].filter(name => $(`#${name}`).value).map(name => [name, +$(`#${name}`).value]);
    const negative = $('#negative').value ? { negative_prompt: $('#negative').value } : {};
    return { model: this.select.value, prompt, size: $('#size').value, ...Object.fromEntries(numbers), ...negative };
  }

  // The generateImage method is like ask for an image model.
  async generateImage(prompt, signal) {
    this.say('user', prompt);
    const waiting = this.model.replicas ? 'Generating the image' : 'Loading the model and generating the image';
    const p = this.say('muted', `${waiting}…`), began = performance.now(), body = this.imageBody(prompt);
    const timer = setInterval(() => { p.textContent = `${waiting}… ${Math.round((performance.now() - began) / 1000)} s`; }, 1000);
    this.chat.ariaBusy = $('.snippet', this.root).hidden = true;
    try {
      const response = await call('/images/generations', { method: 'POST', body: JSON.stringify(body), signal });
      const { data: [image], usage } = await response.json();
      this.chat.append(await figure(image, prompt, [usage.cost && credits(usage.cost), time(performance.now() - began)].filter(Boolean)));
      this.chat.scrollTop = this.chat.scrollHeight;
      this.lastImage = { ...body, seed: image.seed };
      this.cost += usage.cost;
      this.show('.cost', credits(this.cost));
      return true;
    } catch (error) {
      this.say(signal.aborted ? 'muted' : 'bad', signal.aborted ? 'Stopped.' : error.message);
      return false;
    } finally {
      clearInterval(timer);
      p.remove();
      this.chat.ariaBusy = false;
    }
  }

  body(messages) {
    const system = $('#system').value ? [{ role: 'system', content: $('#system').value }] : [];
    return { model: this.select.value, messages: [...system, ...messages], temperature: +$('#temperature').value, max_tokens: +$('#tokens').value };
  }

  say(className, textContent) {
    const p = this.chat.appendChild(Object.assign(document.createElement('div'), { className, textContent }));
    this.chat.scrollTop = this.chat.scrollHeight;
    return p;
  }

  sayWithImages(text, images) {
    const line = Object.assign(this.say('user', ''), { saved: { className: 'user', text, images } });
    line.append(...images.map(thumbnail), document.createElement('br'), text);
  }

  // The ask method returns a promise that resolves to true if the model replied.
  async ask(content, files, signal) {
    if (this.model.image) return this.generateImage(content, signal);
    const question = { role: 'user', content };
    if (files.length) this.sayWithImages(content.at(-1).text, files.map(({ name }, i) => ({ name, url: content[i].image_url.url })));
    else this.say('user', content);
    const p = this.say('muted', this.model.replicas ? 'Waiting for the first token…' : 'Loading the model…');
    this.chat.ariaBusy = $('.snippet', this.root).hidden = true;
    this.show('.copied', '');
    try {
      await this.follow(p, performance.now(), await this.send(question, p, signal));
    } catch (error) {
      this.say(signal.aborted ? 'muted' : 'bad', signal.aborted ? 'Stopped.' : error.message);
    }
    if (p.className === 'assistant') this.render(p); // A hidden tab gets no frames.
    this.chat.ariaBusy = false;
    if (p.className === 'assistant') this.messages.push(question, { role: 'assistant', content: p.dataset.text });
    else p.remove();
    return p.isConnected;
  }

  // The send method leaves out the older half of the chat for as long as it exceeds the model's context. If the question alone
  // is too long, the chat stays as it was.
  async send(question, p, signal) {
    for (let kept = this.messages; ; kept = kept.slice(2 * Math.ceil(kept.length / 4))) {
      const body = { ...this.body([...kept, question]), stream: true, stream_options: { continuous_usage_stats: true } };
      try {
        const response = await call('/chat/completions', { method: 'POST', body: JSON.stringify(body), signal });
        if (kept !== this.messages) p.before(this.say('muted', `The chat outgrew the model's context, so its ${this.messages.length - kept.length} oldest messages are left out.`));
        this.messages = kept;
        return response;
      } catch (error) {
        if (!['context_length_exceeded', 'request_too_large'].includes(error.code) || !kept.length) throw error;
      }
    }
  }

  // The render method shows a reply's text as Markdown, and keeps its end in view unless the user has scrolled away.
  render(reply) {
    const atEnd = this.chat.scrollHeight - this.chat.scrollTop - this.chat.clientHeight < 80;
    reply.innerHTML = markdown.render(reply.dataset.text);
    if (atEnd) this.chat.scrollTop = this.chat.scrollHeight;
  }

  async follow(p, began, response) {
    const before = this.cost;
    let first, frame, thought;
    for await (const { choices: [choice], usage } of chunks(response)) {
      const now = performance.now();
      if (!first) {
        first = now;
        Object.assign(p, { className: 'assistant', textContent: '' });
        p.dataset.text = '';
        this.show('.first', time(first - began));
      }
      frame ||= requestAnimationFrame(() => { // Rendering takes the whole reply and a layout, so it runs once per frame.
        this.render(p);
        frame = 0;
      });
      if (choice.delta.reasoning_content) {
        thought ??= p.insertAdjacentElement('beforebegin', this.say('muted', ''));
        thought.append(choice.delta.reasoning_content);
      }
      p.dataset.text += choice.delta.content ?? '';
      this.cost = before + usage.cost;
      this.show('.cost', credits(this.cost));
      this.show('.speed', now > first ? number(1000 * Math.max(usage.completion_tokens - 1, 0) / (now - first)) : '–');
      if (choice.finish_reason === 'length') this.say('muted', `Cut off after ${usage.completion_tokens} tokens.`);
    }
  }

  // A snippet contains the message being typed, or else the last message sent.
  snippet(kind, content) {
    if (this.model?.image) return imageSnippets[kind](!content && this.lastImage || this.imageBody(content || 'A lighthouse'));
    const messages = content || !this.messages.length ? [...this.messages, { role: 'user', content: content || 'Hello' }] : this.messages.slice(0, -1);
    return snippets[kind](this.body(messages));
  }

  async copy(kind) {
    const pre = $('.snippet', this.root);
    Object.assign(pre, { hidden: false, textContent: this.snippet(kind, await draft()) });
    try {
      await navigator.clipboard.writeText(pre.textContent);
      this.show('.copied', 'Copied.');
    } catch { // The clipboard is unavailable without HTTPS.
      getSelection().selectAllChildren(pre);
      this.show('.copied', 'Selected for you to copy.');
    }
  }
}

const panes = [new Pane('First model'), new Pane('Second model')];

// A message goes to every visible pane, so it may have images only if all of their models take them.
function offerSettings() {
  const visible = panes.filter(pane => !pane.root.hidden), specs = visible.map(pane => pane.model?.image).filter(Boolean);
  $('#attach').hidden = !visible.every(pane => pane.takesImages);
  if ($('#attach').hidden) $('#images').value = '';
  $('#text-settings').hidden = specs.length === visible.length;
  $('#image-settings').hidden = !specs.length;
  const chosen = $('#size').value, sizes = new Set(specs.flatMap(spec => spec.sizes));
  $('#size').replaceChildren(...['auto', ...sizes].map(size => new Option(size === 'auto' ? 'default' : size, size, false, size === chosen)));
  $('#steps').placeholder = specs[0]?.default_steps ?? '';
  $('#guidance').placeholder = specs[0]?.default_guidance ?? '';
}

async function load() {
  let notice = '';
  try {
    models = (await (await call('/models')).json()).data.filter(m => m.task === 'generation' || m.image);
    if (!models.length) notice = 'There is no language or image model yet. Add one with: meshctl models add FILE.gguf';
    $('#login').hidden = true;
  } catch (error) {
    notice = error.message;
    $('#login').hidden = !keyed;
  }
  Object.assign($('#notice'), { hidden: !notice, textContent: notice });
  const linked = models.find(m => m.id === new URLSearchParams(location.search).get('model'));
  panes.forEach((pane, i) => pane.list(i === 0 && linked || models[i]));
  offerSettings();
  $('#send').disabled = !models.length;
}

// The chats and the settings stay in the tab's session storage, which a reload keeps. The API key is never stored.
const storageKey = `playground${location.search}`; // A link to another model starts its own chat.
const savedFields = ['message', 'system', 'temperature', 'tokens', 'size', 'steps', 'guidance', 'seed', 'negative'];

// Nothing is saved during a reply, so a reload then puts its question back into the message box.
function save() {
  if (running) return;
  const fields = savedFields.map(id => [id, $(`#${id}`).value]);
  for (const withImages of [true, false]) {
    try {
      sessionStorage.removeItem(storageKey);
      sessionStorage.setItem(storageKey, JSON.stringify({ fields, compare: $('#compare').checked, chats: panes.map(pane => pane.snapshot(withImages)) }));
      return;
    } catch { /* The storage is full or disabled. */ }
  }
}

async function restore() {
  try {
    const saved = JSON.parse(sessionStorage.getItem(storageKey));
    if (!saved) return;
    $('#compare').checked = saved.compare;
    $('#compare').onchange();
    for (const [id, value] of saved.fields) {
      if (id === 'size') $('#size').add(new Option(value)); // The models' sizes are not known yet.
      $(`#${id}`).value = value;
    }
    await Promise.all(panes.map((pane, i) => pane.restore(saved.chats[i])));
  } catch { // The storage is disabled, or holds something else.
    panes.forEach(pane => pane.clear());
  }
}

function run(controller) {
  running = controller;
  $('#send').hidden = $('#clear').disabled = Boolean(running);
  $('#stop').hidden = !running;
  $('#message').focus({ preventScroll: true });
}

$('#ask').onsubmit = async event => {
  event.preventDefault();
  const text = $('#message').value, files = [...$('#images').files];
  if (running || !text.trim() && !files.length || !models.length) return;
  save();
  run(new AbortController());
  const content = await draft();
  $('#message').value = $('#images').value = '';
  const answered = await Promise.all(panes.filter(pane => !pane.root.hidden).map(pane => pane.ask(content, files, running.signal)));
  if (!answered.includes(true)) $('#message').value ||= text;
  await load();
  run(undefined);
  save();
};
$('#ask').addEventListener('invalid', () => { $('#settings').open = true; }, true);
$('#message').onkeydown = event => {
  if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  $('#ask').requestSubmit();
};
$('#login').onsubmit = event => { event.preventDefault(); load().then(() => $('#message').focus()); };
$('#stop').onclick = () => running?.abort();
$('#clear').onclick = () => { panes.forEach(pane => pane.clear()); save(); };
$('#compare').onchange = () => { panes[1].root.hidden = !$('#compare').checked; offerSettings(); };
document.onkeydown = event => { if (event.key === 'Escape') running?.abort(); };

$('#compare').onchange();
await restore();
addEventListener('pagehide', save);
if (keyed) $('#key').focus();
else load();
