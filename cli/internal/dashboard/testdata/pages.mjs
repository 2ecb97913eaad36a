// Drives each page of a market through its main task, from empty homes.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import {
  at, errors, finish, follow, home, inSession, inspect, markup, meshctl, model, openPage, page, press, program, read, saved,
  sees, seesAnew, start, tabs, until, visit, wasm,
} from './browser.mjs';

// This hub has one repository, lab/tiny.
const weights = fs.readFileSync(model), hash = createHash('sha256').update(weights).digest('hex');
const hub = http.createServer(({ url }, reply) => {
  if (!url.includes('lab/tiny')) reply.writeHead(404).end();
  else if (url.includes('/resolve/')) reply.end(weights);
  else reply.end(JSON.stringify(url.includes('/tree/') ? [{ path: 'hub.gguf', size: weights.length, lfs: { oid: hash } }] : { sha: hash }));
}).listen(0, '127.0.0.1');
await once(hub, 'listening');
process.env.HF_ENDPOINT = `http://127.0.0.1:${hub.address().port}`;

const node = await start('--home', home, 'node', 'run', '--listen', '127.0.0.1:0', '--device', 'sim:t4', '--floor', '0.01');
const link = meshctl('dashboard', '--link', node.url), token = link.split('=')[1];
await openPage({ baseURL: node.url });

async function submit(fields) {
  await page.goto(inSession('/tenant'));
  await page.locator('[name=input]').setInputFiles(wasm); // This is the simplest way to obtain a File object.
  await page.evaluate(note => {
    const dataTransfer = new DataTransfer(), input = document.querySelector('[name=input]');
    for (const file of [input.files[0], new File([note], 'note.txt')]) dataTransfer.items.add(file);
    input.value = '';
    input.dispatchEvent(new DragEvent('drop', { dataTransfer, bubbles: true }));
  }, markup);
  await page.locator('summary').click();
  for (const [name, value] of Object.entries(fields)) await page.locator(`[name=${name}]`).fill(value);
  await press('Submit');
  await sees('h1', fields.name);
}

await until(async () => (await fetch(node.url + '/readyz')).ok);
await page.goto(link);
await sees('#roles', 'For sale');
await sees('#wallet', '100.000 cr');
await sees('.empty', 'No jobs yet');
assert(!node.said.includes(token) && !page.url().includes(token));

// These steps test the tenant page.
await submit({ name: markup, label: 'team=vision\nnote=<script>' });
await sees('#results pre', 'read ' + markup);
await sees('#results .curve', 'step 49');
await sees('#results .figures', /tokens\s*153600/);
await seesAnew('#metrics figcaption', /loss.*validation_loss/s);
assert.equal(await page.locator('#metrics svg').count(), 1);
assert.equal(await page.locator('#metrics polyline').count(), 2);
await sees('#tasks td.text', /^done\s*$/);
await page.waitForFunction(() => document.querySelector('img').naturalWidth === 300);
const job = new URL(page.url()).pathname, picture = await page.locator('img').getAttribute('src');
assert.match((await page.request.get(picture)).headers()['content-security-policy'], /^sandbox;/);
assert.match(read(await saved(() => follow('a&b.svg'))), /^<svg/);
await inspect('job');

const post = multipart => page.request.post(inSession('/tenant/jobs'), { multipart: { module: fs.createReadStream(wasm), ...multipart } });
const large = { nonce: 'twice', name: 'large-model', 'min-vram': '80GiB', label: 'team=speech' };
const [first, second] = await Promise.all([post(large), post(large)]);
assert.match(first.url(), /jobs\/\w{52}$/, await first.text());
assert.equal(first.url(), second.url());
assert.match(await (await post({ 'max-total': 'lots' })).text(), /max-total.*lots/);
assert.match(await (await post({ module: { name: 'a.txt', mimeType: 'text/plain', buffer: Buffer.from('text') } })).text(), /a\.txt/);

assert.match(await (await post({ bundled: wasm })).text(), /offers no module/);

await page.goto(inSession('/tenant'));
await page.locator('[name=bundled]').selectOption('generate');
assert(await page.locator('[name=module]').isHidden());
await page.locator('[name=input]').setInputFiles(model);
await page.getByLabel(/^Mount /).fill('model');
await inspect('tenant-bundled');
await page.locator('[name=bundled]').selectOption('hello');
await press('Submit');
await sees('.problem', 'does not use the input model');
await until(() => errors.length);
assert.match(errors.pop(), /status of 400/); // Chromium logs every refused request.
await page.locator('[name=input]').setInputFiles([]);
await press('Submit');
await sees('h1', 'hello');
await sees('#results pre', /hello/i);
const renamed = name => post({ input: { name: 'other', mimeType: 'text/plain', buffer: Buffer.from('renamed') }, 'input-name': name });
assert.match(await (await renamed('a/b')).text(), /invalid input name/);
await page.goto((await renamed('note.txt')).url());
await sees('#results pre', 'read renamed');

await submit({ name: '=1+1', arg: markup });
await sees('#log', 'still here: ' + markup);
await sees('#curves figcaption', /^loss [\d.]+validation loss/);
await sees('#tasks td', /running · \d+ of 100000 steps/);
await inspect('job-running');
await follow('Tenant');
await sees('#jobs', 'With --min-vram 16GiB');
await seesAnew('#costs', 'note=<script>');
await sees('#jobs', markup);
assert.match(read(await saved(() => follow('CSV'))), /,'=1\+1,/);
await inspect('tenant');

// These steps test the operator page.
await follow('Operator');
await sees('#nodes', 'working');
await sees('#keepers', 'leader');
await sees('#gateways td', /^[12]\s*$/);
await sees('.map circle.running');
await inspect('operator');

// These steps test the provider page.
await follow('Provider');
await sees('#now', 'Working');
await sees('#gpus', /Memory.*Load\s*1 of/s);
await sees('#running', /j-\w{8}.*task 0/s);
await inspect('provider-working');
await press('Take my machine back');
await sees('#now', 'Yours');
assert.match(meshctl('node', 'status'), /paused/);
await page.goto(inSession('/tenant'));
await follow('=1+1');
await press('Cancel the job');
await sees('h2', 'Cancelled');
await page.goto(inSession('/provider'));
await seesAnew('#device', 'paused by its owner');
await seesAnew('#income dd', /[1-9]/);
meshctl('node', 'resume');
await sees('#now', 'For sale');
await sees('#idle', 'Idle: on offer');
await page.getByLabel('Minimum price').fill('90');
await sees('#estimate', /With this change\s+0\.000 cr/);
await press('Save');
await sees('#hours .notice', /this price does not apply.*--floor 0\.01/);
await page.getByLabel('Minimum price').fill('0.01');
await sees('#estimate', /With this change\s+0\.0*[1-9]/);
await page.getByLabel('Friday 22:00').hover();
await page.mouse.down();
await page.getByLabel('Monday 18:00').hover();
await page.mouse.up();
await page.getByLabel('Saturday 0:00').focus();
for (const key of ['ArrowDown', 'Space']) await page.keyboard.press(key);
await inspect('provider');
await press('Save');
await sees('#hours .good', 'Saved');
assert.match(read(home + '/policy.yaml'), /"fri"\], from: "00:00", until: "18:00"[^]*"sun"\], from: "01:00"/);
await until(() => node.said.includes('policy reloaded'));

// These steps test the auditor page.
await follow('Auditor');
await press('Verify the whole ledger');
await sees('#totals', 'Yes. The mint has issued 100.000000 cr');
assert.match(read(await saved(() => press('Download'))), /deposit.*100\.000000/);
await inspect('auditor');
await page.getByLabel('ID or index').fill('j-' + job.split('/').at(-1).slice(0, 8));
await page.getByLabel('Kind').selectOption('payout');
await press('Search');
await sees('#entries', /No entry matches type payout\..*tasks have the type settle/s);
await page.getByLabel('Kind').selectOption('settle');
await press('Search');
await page.waitForURL(/settle/);
await follow('Entry');
await sees('h1', 'settle');
const { mesh } = JSON.parse(meshctl('ledger', 'verify', await saved(() => follow('download the proof')), '-o', 'json'));
const [reached, root] = (await page.locator('.path code').allTextContents()).slice(-2);
assert(root.startsWith(reached));
const proof = await page.locator('#verify').getAttribute('data-proof');
const spoil = where => btoa(atob(proof).replace(where, c => c === 'A' ? 'B' : 'A'));
for (const [id, text, verdict] of [
  ['a'.repeat(52), proof, 'another mesh'],
  [mesh, spoil(/(?<=index \d+\n)./), 'does not lead'],
  [mesh, spoil(/.(?=.{20}\n$)/), 'too few keepers'],
  [mesh, spoil(/(?<=extra .{200})./), 'does not lead'],
  [`host:7117#${mesh} `, proof, /Verified\./],
]) {
  await page.locator('#verify').evaluate((form, text) => form.dataset.proof = text, text);
  await page.getByLabel('Mesh ID').fill(id);
  await press('Verify');
  await sees('#verify [role=status]', verdict);
}
await inspect('entry');

// These steps verify an entry of a mesh whose members have changed twice.
const changed = ['--home', home + '/changed'], inChanged = (...args) =>
  JSON.parse(execFileSync(program, [...changed, ...args, '-o', 'json'], { stdio: 'pipe' }));
const { id: changedID } = inChanged('mesh', 'init', '--name', 'lab', '--simulated', '--addr', `127.0.0.1:${20_000 + process.pid % 10_000}`);
const keeper = await start(...changed, 'node', 'run', '--gateway', '--keeper');
await until(() => keeper.said.includes('started'));
for (const whose of [['--node'], []]) inChanged('mesh', 'mint', 'replace', inChanged('key', 'show', ...whose).public_key);
await page.goto(execFileSync(program, [...changed, 'dashboard', '--link', keeper.url]).toString().trim());
await page.goto(inSession('/auditor/entries/1'));
const chain = await page.locator('#verify').getAttribute('data-members');
const mintKey = /(?<=\x04\x58\x20)[^](?=[^]{31}\x05\x81)/;
for (const [text, verdict] of [
  [btoa(atob(chain).replace(mintKey, c => c === 'A' ? 'B' : 'A')), 'too few keepers approved'],
  [chain, /membership change.*Verified\./],
]) {
  await page.locator('#verify').evaluate((form, text) => form.dataset.members = text, text);
  await page.getByLabel('Mesh ID').fill(changedID);
  await press('Verify');
  await sees('#verify [role=status]', verdict);
}

// These steps invite a provider and a tenant to that mesh, and follow their money.
await visit('changed', keeper);
await follow('Invite, deposit and pay');
await sees('#invitations', 'None yet');
await page.getByLabel('Uses').fill('4');
await page.getByLabel('Public note').fill(markup);
await press('Create an invitation');
const invite = await page.locator('.secret').textContent();
await inspect('invitation');
const sell = (name, device) => start('--home', `${home}/${name}`, 'node', 'run', '--join', invite, '--name', name,
  '--listen', '127.0.0.1:0', '--device', device, '--floor', '0.02');
const [rack] = await Promise.all([sell('rack-3', 'sim:t4'), sell('workstation', 'sim:rtx4090')]);
at('vision')('mesh', 'join', invite, '--name', 'vision');
const buyer = await start('--home', home + '/vision', 'dashboard');
await page.goto(buyer.url);
await sees('#wallet', /lab\s+5\.000 cr/);
await sees('#roles', 'It is not for sale');
assert.equal(await tabs(), 'Overview Tenant Market Models');
await page.goto(inSession('/provider'));
await sees('#now', 'Not for sale');
await follow('Market');
await sees('#offers', 'rack-3');
await sees('#offers', 'workstation');
at('vision')('submit', wasm, '--gpu', 't4', '--verify');
await seesAnew('#classes', 'Income per node');
await inspect('market');
await follow('Overview');
await inspect('overview-tenant');
await follow('draw.wasm');
await sees('#tasks', /rack-3.*passed, recomputed by/s);
await inspect('job-checked');
await follow('Models');
await sees('#catalogue', 'None yet');
await sees('#server', 'Not serving');
for (const name of ['first', 'second']) at('vision')('models', 'add', model, '--name', name);
for (const [source, where, text] of [['lab/absent', '#addition', 'no such model'], ['lab/tiny', '#catalogue', 'hub']]) {
  await page.getByLabel('Repository').fill(source);
  await press('Download and add');
  await sees(where, text);
}
at('rack-3')('models', 'add', model, '--name', 'common');
at('rack-3')('models', 'publish', 'common', '--licence', 'mit', '--no-benchmark');
assert.match(at('vision')('models', 'show', 'rack-3/common'), /mit/);
await page.reload();
await press(/Add \w+.common/);
await sees('#catalogue', 'common');
const quoted = at('vision')('models', 'show', 'rack-3/common');
// A silver replica's rate differs from the bronze quote, so the prices below must come from the running replica.
const server = await start('--home', home + '/vision', 'serve', '--tier', 'silver');
const served = async name => (await (await fetch(new URL('/v1/models', server.url))).json()).data.find(m => m.id === name);
for (const address of [server.url, new URL(server.url).host, new URL('/v1/', server.url).href]) {
  at('vision')('models', 'ask', 'first', 'Hi', '--max-tokens', '1', '--url', address);
}
const price = (await served('first')).credits_per_million_tokens.toPrecision(3);
assert(!quoted.includes(` ${price}`), quoted);
for (const command of [['ls'], ['show', 'first']]) assert(at('vision')('models', ...command).includes(` ${price}`), price);
await seesAnew('#catalogue section', new RegExp(`first.*loaded.*${price} cr`, 's'));
assert(at('vision')('models', 'show', 'rack-3/common').includes(` ${price}`), price); // It has the same file.
await seesAnew('#published', `${price} cr`);
assert.equal(await page.getByRole('button', { name: /^Stop (second|hub)/ }).count(), 0); // These only have the same file.
await press('Stop first');
await until(async () => !await served('first') && /first +done/.test(at('vision')('job', 'list')));
await seesAnew('#catalogue', 'Chat in the playground');
await inspect('models');
await press('Start first');
await until(() => served('first'));
await page.getByRole('link', { name: 'Chat in the playground' }).last().click();
await page.locator('#send:enabled').waitFor();
assert.equal(await page.getByLabel('Model', { exact: true }).first().inputValue(), 'second');

await visit('rack-3', rack);
await sees('.tiles', /Earned\s*0\.0*[1-9]/);
await inspect('overview-provider');
assert.equal(await tabs(), 'Overview Provider Tenant Market Models');
await follow('Provider');
await seesAnew('#gpus', 'badge');
await inspect('provider-member');

for (const name of ['rack-3', 'vision']) { // An invitation's credits cannot be withdrawn.
  at('changed')('account', 'deposit', at(name)('key', 'show', '-o', 'name'), '2', '--external', name);
}
at('rack-3')('account', 'withdraw', '1', '--external', markup);
at('vision')('account', 'withdraw', '2');
await visit('changed', keeper);
await sees('.tiles', '2 pending');
await follow('Operator');
assert.equal(await tabs(), 'Overview Tenant Market Models Auditor Operator');
for (const name of ['rack-3', 'workstation', 'vision']) await sees('#members', name);
await sees('#withdrawals', markup);
await sees('#invitations', markup);
await page.getByLabel('Account ID').fill(JSON.parse(at('vision')('key', 'show', '-o', 'json')).short);
await page.getByLabel('Credits to deposit').fill('10');
await press('Deposit');
await sees('#forms', 'Deposited');
await inspect('operator-members');
await page.getByLabel('Payment reference').first().fill('transfer-1');
await page.getByRole('button', { name: 'Paid' }).first().click();
await page.waitForURL(/#withdrawals/);
const exchange = http.createServer((_, reply) => reply.end('{"url": "https://pay.example.org/next"}')).listen(0, '127.0.0.1');
await once(exchange, 'listening');
at('changed')('exchange', 'set', '--currency', 'EUR', '--rate', '0.10', '--instructions', 'Pay to account 17');
await page.goto(buyer.url);
await follow('Tenant');
await sees('#jobs', 'first');
await sees('#costs', 'no label');
assert.doesNotMatch(await page.locator('main').textContent(), /serve=|model=/);
await inspect('tenant-member');
await press('Buy credits');
await sees('main', /10\.000 cr cost 1\.00 EUR.*Pay to account 17/s);
await inspect('buy');
at('changed')('exchange', 'set', '--url', `http://127.0.0.1:${exchange.address().port}`);
await follow('Back to');
await press('Buy credits');
await sees('[href="https://pay.example.org/next"]', 'Continue');
await visit('changed', keeper);
await follow('Operator');
await press('Approve');
await sees('#withdrawals', /vision.*0\.20 EUR.*approved/s);
await press('Revoke');
await sees('#invitations', 'revoked');
assert.match(at('vision')('account', 'show'), /free +14\.9.*pending +2\.000/s);
await visit('rack-3', rack);
await follow('Provider');
await page.getByLabel('Credits to withdraw').fill('0.5');
await press('Withdraw');
await sees('main', '0.500 cr are pending');
await page.reload();
await inspect('withdrawal');
assert.match(at('rack-3')('account', 'show'), /pending +0\.500/);
await page.getByLabel('Email').fill('rack@example.org');
await page.getByLabel('Country').fill('de');
await press('Set up payouts');
await sees('[href="https://pay.example.org/next"]', 'Continue');
await page.close();

// These steps test access control.
const key = meshctl('key', 'api', 'new', 'models', '-o', 'name'), owner = { authorization: 'Bearer ' + token };
for (const [method, paths] of Object.entries({
  GET: ['/', '/market', '/models', '/provider', '/tenant', '/auditor', '/operator', job, job + '/log', picture, '/tenant/jobs.csv', '/auditor/statement', '/auditor/entries/0'],
  POST: ['/provider/wish', '/provider/policy', '/tenant/jobs', job + '/cancel', '/auditor/check',
    '/provider/withdraw', '/provider/payout', '/tenant/buy', '/models/add', '/models/serving',
    '/operator/invitations', '/operator/invitations/x/revoke', '/operator/deposits', '/operator/withdrawals/x'],
})) {
  for (const [want, headers] of [[401, {}], [401, { authorization: 'Bearer ' + key }], [403, { ...owner, host: 'other.example' }], [403, { ...owner, origin: 'http://other.example' }]]) {
    for (const path of paths) {
      const [answer] = await once(http.request(node.url + path, { method, headers, agent: false }).end(), 'response');
      assert.equal(answer.resume().statusCode, want, path);
    }
  }
}
console.log('ok no token, an API key, a foreign Host or Origin are refused');

// These steps test `meshctl dashboard` with JavaScript disabled.
const alone = await start('--home', home + '/other', 'dashboard');
await openPage({ javaScriptEnabled: false });
await page.goto(alone.url);
await follow('Provider');
await seesAnew('#now', 'For sale');
await seesAnew('#gpus', /Memory in use\s*[1-9]/);
assert.doesNotMatch(await page.locator('#gpus').textContent(), /\bauto\b/);
await press('Estimate');
await sees('#estimate', 'With this change');
await press('Take my machine back');
await sees('#now', 'Yours');
await follow('Tenant');
await page.locator('[name=module]').setInputFiles(wasm);
await press('Submit');
await sees('h1', 'draw.wasm');
alone.kill('SIGINT');
assert.deepEqual(await once(alone, 'exit'), [0, null]);
console.log('ok without scripts');

await finish();
