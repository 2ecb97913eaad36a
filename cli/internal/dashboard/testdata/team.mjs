// Drives a team's pages through their main tasks, and through what goes wrong in them.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import {
  at, errors, finish, follow, home, inSession, inspect, markup, openPage, page, press, read, saved, sees, seesAnew, start,
  until, visit, wasm,
} from './browser.mjs';

const first = at('first'), ann = at('ann'), json = (member, ...args) => JSON.parse(member(...args, '-o', 'json'));
const { id: meshID } = json(first, 'mesh', 'init', '--team', '--name', 'lab', '--addr', `127.0.0.1:${30_000 + process.pid % 2000}`);
const node = await start('--home', home + '/first', 'node', 'run', '--device', 'cpu', '--slots', '2');
await until(() => node.said.includes('shared with the team'));
await openPage();
await visit('first', node);

// Reloading an invitation makes no second one.
await follow('Operator');
await press('Create an invitation');
const invite = await page.locator('.secret').textContent();
await page.reload();
assert.equal(await page.locator('.secret').textContent(), invite);
assert.equal(json(first, 'mesh', 'invitation', 'list').length, 1);
ann('mesh', 'join', invite, '--name', 'ann');

// A team's workers have idle priority, so on a busy machine only this module, which does nothing, is sure to end.
const nothing = home + '/nothing.wasm';
fs.writeFileSync(nothing, '0061736d01000000010401600000030201000503010001071302065f73746172740000066d656d6f727902000a040102000b', 'hex');
ann('submit', nothing);

// Everyone sees the queue, without the names of the jobs.
const submit = (member, ...args) => member('submit', '--detach', '-o', 'name', ...args);
const long = submit(ann, wasm, '--label', 'note=private-label', '--shards', '6', '--', 'private-argument');
await page.goto(inSession('/team'));
await sees('#queue', /ann.*running.*2 running, 4 waiting.*cpu.*devices are busy/si);
assert.doesNotMatch(await page.locator('main').textContent(), /private-|draw/);
await inspect('team-queue');

// Only a task that has succeeded is done.
const desk = await start('--home', home + '/ann', 'dashboard');
await page.goto(desk.url);
async function showsAsTheCommandDoes(member, job, state, counts) {
  await until(() => json(member, 'job', 'get', job).ended);
  const { done, failed, cancelled, tasks } = json(member, 'job', 'get', job);
  assert.deepEqual({ done, failed, cancelled }, { done: 0, failed: 0, cancelled: 0, ...counts });
  assert(tasks.every(task => task.state in counts));
  assert.match(member('job', 'get', job), new RegExp(`^0 +${state} `, 'm'));
  await page.goto(inSession('/tenant/jobs/' + job));
  assert.equal(await page.locator('#tasks td .state', { hasText: state }).count(), tasks.length);
  assert.equal(await page.locator('#tasks .state.done', { hasText: /^done$/i }).count(), 0);
  await sees('#tasks .figures', new RegExp(`Tasks done\\s*0 of ${tasks.length}`));
  assert.doesNotMatch(await page.locator('#results').textContent(), /yet/);
}
first('job', 'cancel', long, '--reason', markup);
await showsAsTheCommandDoes(ann, long, 'cancelled', { cancelled: 6 });
await sees('#tasks .problem', markup);

// The pages of jobs are the same in single-node mode, whose workers keep their priority.
const solo = at('solo');
await page.goto((await start('--home', home + '/solo', 'dashboard')).url);
await showsAsTheCommandDoes(solo, submit(solo, wasm, '--', 'fail'), 'exit code 2', { failed: 1 });
await showsAsTheCommandDoes(solo, submit(solo, wasm, '--timeout', '1s', '--', 'slow'), 'timed-out', { failed: 1 });

await page.goto(inSession('/tenant/jobs/j-aaaaaaaa'));
assert.equal(await page.locator('.problem:visible').count(), 1);
assert.equal(await page.locator('.card:visible').count(), 0);
await until(() => errors.length);
assert.match(errors.pop(), /status of 404/); // Chromium logs the request for the job's output.

// A service shows its calls and its last snapshot.
const service = submit(solo, 'tally', '--service');
for (const fruit of ['apple', 'pear']) solo('call', service, '--data', fruit);
await until(() => json(solo, 'job', 'get', service).saved?.calls === 2);
await page.goto(inSession('/tenant/jobs/' + service));
await sees('#tasks', /Calls\s*2.*durable service\. Last snapshot: .*after 2 calls/s);
await sees('#results', `meshctl job result ${service} --latest`);
await inspect('service');
solo('job', 'stop', service);

await page.goto(inSession('/tenant/jobs/' + submit(solo, wasm, '--', 'large')));
await seesAnew('#results', /large\.png\s*7\.\d MB/);
await page.waitForFunction(() => document.querySelector('#results img').naturalWidth === 2560);

await page.goto(inSession('/tenant'));
await page.locator('[name=bundled]').selectOption('search');
await page.locator('[name=input]').setInputFiles({ name: 'notes.txt', mimeType: 'text/plain', buffer: Buffer.from('Owls hunt at night.\n') });
await page.locator('summary').click();
await page.locator('[name=arg]').fill('owls');
await press('Submit');
await sees('h1', 'search');
await seesAnew('#results pre', /notes\.txt:1.*Owls hunt/s);

await page.goto(desk.url);
await follow('Team');
await sees('#usage', /Time used.*ann/s);
assert.match(read(await saved(() => follow('All as CSV'))), /^month,member,.*\n.*,ann,/);
await inspect('team');

// The form of a proof has the mesh ID, and accepts an operator's own change of the operators.
first('mesh', 'operator', 'add', 'ann');
await page.goto(inSession('/auditor/entries/1'));
assert.equal(await page.getByLabel('Mesh ID').inputValue(), meshID);
await press('Verify');
await sees('#verify [role=status]', /membership change.*Verified\./);
await inspect('team-entry');

// A restarted dashboard has a new session.
await follow('Team');
desk.kill('SIGINT');
await once(desk, 'exit');
await sees('#offline', 'not responding');
await start('--home', home + '/ann', 'dashboard', '--http', new URL(desk.url).host);
await sees('#restarted', 'Open the link');
assert(await page.locator('#offline').isHidden());
await page.goto('about:blank');
errors.splice(0, Infinity, ...errors.filter(text => !/ERR_|status of 401/.test(text))); // Chromium logs each failed request.

// A wrong zone keeps the painted hours, and a file that has changed meanwhile is not overwritten.
await visit('first', node);
await follow('Provider');
await sees('#idle', 'As of');
assert.doesNotMatch(await page.locator('main').textContent(), /auction|badge/i);
await page.getByLabel('Monday 9:00').uncheck();
await page.getByLabel('Time zone').fill('Berlin');
await press('Save');
await page.waitForURL(/zone=Berlin/);
await sees('#hours .problem', /Berlin/);
assert(!await page.getByLabel('Monday 9:00').isChecked());
assert.equal(await page.getByLabel('Time zone').inputValue(), 'Berlin');
await page.getByLabel('Time zone').fill('Europe/Berlin');
await press('Save');
await sees('#hours .good', 'Saved');
await inspect('team-provider');
const policy = home + '/first/policy.yaml', edited = read(policy).replace('Europe/Berlin', 'Asia/Tokyo');
assert.match(edited, /Tokyo.*"09:00"|"09:00".*Tokyo/s);
fs.writeFileSync(policy, edited);
await page.getByLabel('Tuesday 9:00').uncheck();
await press('Save');
await sees('.problem', 'has changed since this page was shown');
assert.equal(read(policy), edited);
await until(() => errors.length);
assert.match(errors.pop(), /status of 400/);

await finish();
