// Drives the playground in Chromium. SCREENSHOTS names a directory for screenshots.
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { chromium } from 'playwright-core';
import { reload } from './reload.mjs';

const { OPENAI_BASE_URL: base, OPENAI_API_KEY: key, SCREENSHOTS: dir } = process.env;
const run = (command, input) => execSync(command, { input, env: { ...process.env, IDLEMESH_API_KEY: key }, stdio: 'pipe' }).toString();
const browser = await chromium.launch({ executablePath: run('command -v chromium').trim() });
const page = await browser.newPage({ viewport: { width: 1200, height: 800 }, permissions: ['clipboard-read', 'clipboard-write'] });
const errors = [];
page.setDefaultTimeout(120_000);
page.on('console', m => m.type() === 'error' && errors.push(m.text()));
page.on('pageerror', e => errors.push(e.message));
const screenshot = name => dir && page.screenshot({ path: `${dir}/${name}.png`, fullPage: true, caret: 'initial' });

await page.goto(new URL('/', base).href);
if (key) {
  await page.getByLabel('API key').fill(key);
  await page.keyboard.press('Enter');
}
await page.locator('#send:enabled').waitFor();
await page.getByLabel('Compare').click();
await page.getByText('Settings').click();
await page.getByLabel('Temperature').fill('0');
await page.getByLabel('Most tokens').fill('100');
await page.getByText('Settings').click();
const question = `Tom's <b>dog</b> found "$(a ball)". One day`;
await page.getByPlaceholder('Message').fill(question);
await page.keyboard.press('Enter');
await page.locator('#send').waitFor();

// A reload keeps both chats and the settings, on which the snippets below depend. It does not keep the key.
const shown = () => page.locator('.chat, dd').allInnerTexts();
const before = await shown();
await reload(page, key);
assert.deepEqual(await shown(), before);
assert(!key || !(await page.evaluate(() => JSON.stringify([sessionStorage, localStorage]))).includes(key));

assert.deepEqual(await page.locator('.user').allTextContents(), [question, question]);
const answers = await page.locator('.assistant').evaluateAll(all => all.map(reply => reply.dataset.text));
assert.equal(answers.filter(Boolean).length, 2);
for (const figure of await page.locator('dd').allTextContents()) assert.match(figure, /[1-9]/);
await screenshot('wide');

async function copied(name) {
  await page.getByRole('button', { name }).first().click();
  await page.getByText('Copied.').waitFor();
  return page.locator('.snippet').first().textContent();
}
const curl = await copied('curl');
assert.equal(await page.evaluate(() => navigator.clipboard.readText()), curl);
assert.equal(JSON.parse(run(curl)).choices[0].message.content, answers[0]);
assert.equal(JSON.parse(run((await copied('command')).replace('meshctl', '"$IDLEMESH_MESHCTL" -o json'))).text, answers[0]);
assert.equal(run('python3 -X utf8', await copied('Python')), answers[0] + '\n');

await page.getByLabel('Compare').click();
await page.setViewportSize({ width: 375, height: 740 });
await page.emulateMedia({ colorScheme: 'dark' });
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
await screenshot('phone');
assert.deepEqual(errors, []);

// A chat that outgrows the context loses its oldest messages. The browser logs the request that was too long.
await page.getByRole('button', { name: 'New chat' }).click();
await reload(page, key);
assert.equal(await page.locator('.chat > *').count(), 0);
const trimmed = page.getByText('oldest messages are left out');
for (let turn = 0; !await trimmed.count(); turn++) {
  assert(turn < 50, 'the chat was never trimmed');
  await page.getByPlaceholder('Message').fill('Tom and his dog went to the park to play. '.repeat(6));
  await page.keyboard.press('Enter');
  await page.locator('#send').waitFor();
}
assert.deepEqual(await page.locator('.chat .bad').allTextContents(), []);
assert.deepEqual(errors.filter(text => !text.includes('status of 400')), []);
await browser.close();
console.log('ok two chats side by side, their statistics, copied snippets, no console errors');
