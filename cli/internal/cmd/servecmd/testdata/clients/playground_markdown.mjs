// Tests how the playground shows a reply, and when it offers images. The page comes from the server, and the models and
// their replies from this script. SCREENSHOTS names a directory for screenshots.
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { chromium } from 'playwright-core';

const { OPENAI_BASE_URL: base, OPENAI_API_KEY: key, SCREENSHOTS: dir } = process.env;
const browser = await chromium.launch({ executablePath: execSync('command -v chromium').toString().trim() });
const page = await browser.newPage();
const errors = [], requests = [];
page.setDefaultTimeout(120_000);
page.on('console', m => m.type() === 'error' && errors.push(m.text()));
page.on('pageerror', e => errors.push(e.message));

const reply = `## Steps

1. **Build** it with \`go build\`.
2. Read [the manual](https://example.org/manual).

\`\`\`html
<b>${'long '.repeat(30)}</b>
\`\`\`

| Tier | Price |
|---|--:|
| gold | 0.45 |

<script>alert(1)</script> <img src=x onerror=alert(1)> ![pixel](https://example.org/pixel.png)
[a](javascript:alert(1)) [b](data:text/html,x) [c](/v1/models) [d](//example.org)`;
const model = { task: 'generation', credits_per_million_tokens: 1, context_length: 512, replicas: 1 };
const data = [{ ...model, id: 'text' }, { ...model, id: 'vision', input_modalities: ['text', 'image'] }];
await page.route('**/v1/models', route => route.fulfill({ json: { data } }));
await page.route('**/v1/chat/completions', route => {
  requests.push(route.request().postDataJSON());
  const event = (content, i) => `data: ${JSON.stringify({ choices: [{ delta: { content } }], usage: { cost: 0, completion_tokens: i } })}\n\n`;
  return route.fulfill({ body: reply.match(/[^]{1,7}/g).map(event).join('') + 'data: [DONE]\n\n' });
});

await page.goto(new URL('/', base).href);
if (key) {
  await page.getByLabel('API key').fill(key);
  await page.keyboard.press('Enter');
}
await page.locator('#send:enabled').waitFor();
async function ask(text) {
  await page.getByPlaceholder('Message').fill(text);
  await page.keyboard.press('Enter');
  await page.locator('#send').waitFor();
}

await ask('**How?**');
const texts = selector => page.locator(`.assistant ${selector}`).allTextContents();
assert.deepEqual(await page.locator('.user').allTextContents(), ['**How?**']);
assert.deepEqual(await texts(':is(h2, li strong, li code, td.align-right)'), ['Steps', 'Build', 'go build', '0.45']);
assert.match((await texts('pre'))[0], /^<b>long/);
assert.match((await texts('> p')).at(-1), /^<script>alert\(1\)<\/script> <img/);
assert.deepEqual(await texts(':is(script, img, b)'), []);
assert.deepEqual(await page.locator('.assistant a').evaluateAll(all => all.map(a => `${a.href} ${a.rel}`)),
  ['manual', 'pixel.png'].map(path => `https://example.org/${path} noopener noreferrer`));
for (const width of [390, 1280]) {
  await page.setViewportSize({ width, height: 1000 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
  if (dir) await page.screenshot({ path: `${dir}/markdown-${width}.png`, fullPage: true, caret: 'initial' });
}

const picker = page.getByLabel('Images'), choose = id => page.getByLabel('Model', { exact: true }).first().selectOption(id);
assert(!await picker.isVisible());
await page.getByLabel('Compare').check(); // The second pane has the vision model, but the first would get the image too.
assert(!await picker.isVisible());
await page.getByLabel('Compare').uncheck();
await choose('vision');
assert(await picker.isVisible());
assert.match(await picker.getAttribute('accept'), /\.heic.*\.avif/);
await picker.setInputFiles({ name: 'photo.heic', mimeType: 'image/heic', buffer: Buffer.from('photo') });
await choose('text');
await ask('And then?');
// The model gets its reply back as it wrote it, and does not get the image that was chosen for another.
assert.deepEqual(requests.at(-1).messages.map(m => m.content), ['**How?**', reply, 'And then?']);
assert.deepEqual(errors, []);
await browser.close();
console.log('ok Markdown without scripts or images, and a picker only for models that take images');
