// Runs meshctl in temporary homes, and drives its pages in Chromium.
// A script's arguments are meshctl, draw.wasm and a GGUF file. SCREENSHOTS names a directory for screenshots.
import assert from 'node:assert/strict';
import { execFileSync, execSync, spawn } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import axe from 'axe-core';
import { chromium } from 'playwright-core';

const [program, wasm, model] = process.argv.slice(2), shots = process.env.SCREENSHOTS;
const home = fs.mkdtempSync(tmpdir() + '/dashboard-'), children = [], errors = [];
const meshctl = (...args) => execFileSync(program, ['--home', home, ...args], { stdio: 'pipe' }).toString().trim();
process.on('exit', () => {
  children.forEach(c => c.kill('SIGKILL'));
  fs.rmSync(home, { recursive: true, maxRetries: 5 });
});

async function until(holds) {
  for (const end = Date.now() + 120_000; !await holds(); await sleep(200)) assert(Date.now() < end, `timed out: ${holds}`);
}

async function start(...args) {
  const child = Object.assign(spawn(program, args.includes('--http') ? args : [...args, '--http', '0']), { said: '' });
  children.push(child);
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => child.said += text);
  await until(() => (assert.equal(child.exitCode, null, child.said), child.url = child.said.match(/http:[\w/.:?=]+/)?.[0]));
  return child;
}

const browser = await chromium.launch({ executablePath: execSync('command -v chromium').toString().trim() });
const wide = { width: 1280, height: 800 }, narrow = { width: 390, height: 740 };
let page;

async function openPage(options) {
  page = await browser.newPage({ viewport: wide, ...options });
  page.setDefaultTimeout(120_000);
  page.on('console', m => m.type() === 'error' && errors.push(m.text()));
  page.on('pageerror', e => errors.push(e.message));
  page.on('dialog', d => (errors.push('a user’s script ran'), d.dismiss()));
}

// A browser sees the pages below the path of its session.
const inSession = path => page.url().match(/^.*?\/session\/\w+/)[0] + path;
const press = name => page.getByRole('button', { name }).click();
const follow = name => page.getByRole('link', { name }).first().click();
const sees = (where, hasText) => page.locator(where, { hasText }).first().waitFor().catch(async () =>
  assert.fail(`${where} lacks ${hasText}: ${await page.locator(where).allTextContents()}`));
const seesAnew = (where, hasText) => until(async () => await page.locator(where, { hasText }).count() || void await page.reload());
const saved = async click => (await Promise.all([page.waitForEvent('download'), click()]))[0].path();
const tabs = async () => (await page.locator('nav a').allTextContents()).join(' ');
const read = file => fs.readFileSync(file, 'utf8');

async function inspect(name) {
  await page.waitForLoadState();
  assert.deepEqual(await page.locator('.problem:visible').allTextContents(), []);
  assert.equal(await page.locator('script:not([src])').count(), 0);
  await page.evaluate(axe.source);
  for (const [size, colorScheme] of [...shots ? [[wide, 'dark'], [narrow, 'light']] : [], [narrow, 'dark'], [wide, 'light']]) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    if (shots) await page.screenshot({ path: `${shots}/${name}-${size.width}-${colorScheme}.png`, fullPage: true, caret: 'initial' });
    if (await page.evaluate(() => document.documentElement.scrollWidth) > size.width) errors.push(`${name} is too wide`);
    const violations = await page.evaluate(async () => (await axe.run({ resultTypes: ['violations'] })).violations);
    errors.push(...violations.map(v => `${name}: ${v.id}: ${v.nodes[0].html}`));
  }
  console.log('ok', name);
}

const at = name => (...args) => execFileSync(program, ['--home', `${home}/${name}`, ...args], { stdio: 'pipe' }).toString().trim();
const visit = (name, server) => page.goto(at(name)('dashboard', '--link', server.url));
const markup = '<script>alert(1)</script>';

async function finish() {
  assert.deepEqual(errors, []);
  await browser.close();
  process.exit();
}

export {
  at, errors, finish, follow, home, inSession, inspect, markup, meshctl, model, openPage, page, press, program, read, saved,
  sees, seesAnew, start, tabs, until, visit, wasm,
};
