// Asks the playground about an image in Chromium: playground_images.mjs FILE QUESTION ANSWER
import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { chromium } from 'playwright-core';
import { reload } from './reload.mjs';

const { OPENAI_BASE_URL: base, OPENAI_API_KEY: key, SCREENSHOTS: dir } = process.env;
const [file, question, answer] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: execSync('command -v chromium').toString().trim() });
const page = await browser.newPage();
const errors = [];
page.setDefaultTimeout(120_000);
page.on('console', m => m.type() === 'error' && errors.push(m.text()));
page.on('pageerror', e => errors.push(e.message));

await page.goto(new URL('/', base).href);
await page.getByLabel('API key').fill(key);
await page.keyboard.press('Enter');
await page.locator('#attach').waitFor();
await page.getByText('Settings').click();
await page.getByLabel('Temperature').fill('0');
await page.getByLabel('Most tokens').fill('8');
await page.getByLabel('Images').setInputFiles(file);
await page.getByPlaceholder('Message').fill(question);
await page.keyboard.press('Enter');
await page.locator('#send').waitFor();
await reload(page, key);

if (dir) await page.screenshot({ path: `${dir}/image.png`, fullPage: true, caret: 'initial' });
assert.deepEqual(await page.locator('.assistant').evaluateAll(all => all.map(reply => reply.dataset.text)), [answer]);
assert.equal(await page.locator('.user').getByRole('img').count(), 1);

// If the images exceed the browser's storage, the text is still kept.
await page.evaluate(() => { document.querySelector('.user').saved.images[0].url += 'A'.repeat(12e6); });
await reload(page, key);
await page.getByText('too large to keep').waitFor();
assert.deepEqual(await page.locator('.user').allTextContents(), [question]);
assert.deepEqual(errors, []);
await browser.close();
