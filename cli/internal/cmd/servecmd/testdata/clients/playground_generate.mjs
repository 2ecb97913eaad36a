// Has the playground generate an image in Chromium, and compares it with a file: playground_generate.mjs PROMPT FILE
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { chromium } from 'playwright-core';
import { reload } from './reload.mjs';

const { OPENAI_BASE_URL: base, OPENAI_API_KEY: key, SCREENSHOTS: dir } = process.env;
const [prompt, file] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: execSync('command -v chromium').toString().trim() });
const page = await browser.newPage();
const errors = [];
page.setDefaultTimeout(120_000);
page.on('console', m => m.type() === 'error' && errors.push(m.text()));
page.on('pageerror', e => errors.push(e.message));

async function send(text) {
  await page.getByPlaceholder('Message').fill(text);
  await page.keyboard.press('Enter');
  await page.locator('#stop').waitFor({ state: 'hidden' });
  await page.locator('#send').waitFor();
}

await page.goto(new URL('/', base).href);
await page.getByLabel('API key').fill(key);
await page.keyboard.press('Enter');
await page.getByText('Settings').click();
await page.getByLabel('Size').selectOption('5x7');
await page.getByLabel('Steps').fill('3');
await page.getByLabel('Seed').fill('5');
assert.equal(await page.getByLabel('Temperature').isVisible(), false);
await send(prompt);
await reload(page, key);
await page.getByText('Settings').click();

assert.equal(await page.getByRole('img', { name: prompt }).count(), 1);
assert.match(await page.locator('figcaption').innerText(), /^Seed 5 · [\d.]+ µcr · [\d.]+ m?s · Save$/);
const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'Save' }).click()]);
assert.deepEqual(readFileSync(await download.path()), readFileSync(file));

await page.getByRole('button', { name: 'curl' }).first().click();
const copied = execSync(await page.locator('.snippet').first().innerText(), { env: { ...process.env, IDLEMESH_API_KEY: key }, stdio: 'pipe' });
assert.deepEqual(Buffer.from(JSON.parse(copied).data[0].b64_json, 'base64'), readFileSync(file));
assert.deepEqual(errors, []);

await page.getByLabel('Steps').fill('9');
await send(prompt);
assert.match(await page.locator('.chat .bad').innerText(), /the model takes 1 to 3, 40, not 9/);
for (const width of [1280, 380]) {
  await page.setViewportSize({ width, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
  if (dir) await page.screenshot({ path: `${dir}/generate-${width}.png`, fullPage: true, caret: 'initial' });
}
await browser.close();
