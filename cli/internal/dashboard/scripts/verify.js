// Verifies an inclusion proof, trusting only the mesh ID. docs/reference/ledger.md defines the formats.
const utf8 = text => new TextEncoder().encode(text);
const unbase64 = text => Uint8Array.from(atob(text), c => c.charCodeAt(0));
const join = (...parts) => Uint8Array.from(parts.flatMap(p => [...p]));
const sha256 = async (...parts) => new Uint8Array(await crypto.subtle.digest('SHA-256', join(...parts)));
const letters = bytes => [...bytes].map(b => b.toString(2).padStart(8, '0')).join('')
  .replace(/.{1,5}/g, bits => 'abcdefghijklmnopqrstuvwxyz234567'[parseInt(bits.padEnd(5, '0'), 2)]);
const signed = async (key, signature, message) =>
  crypto.subtle.verify('Ed25519', await crypto.subtle.importKey('raw', key, 'Ed25519', false, ['verify']), signature, message);

function need(holds, otherwise) {
  if (!holds) throw new Error(otherwise);
}

// cbor decodes the subset of CBOR that envelopes, leaves and mesh files use. A string or map keeps its encoding in .whole.
function cbor(bytes) {
  let at = 0;
  const take = n => {
    need(at + n <= bytes.length, 'a record is truncated');
    return bytes.subarray(at, at += n);
  };
  const item = () => {
    const start = at, [head] = take(1), short = head & 31;
    const n = short < 24 ? short : take(1 << (short - 24)).reduce((sum, b) => sum * 256 + b, 0);
    switch (head >> 5) {
      case 1: return -1 - n;
      case 2: case 3: return Object.assign(take(n), { whole: bytes.subarray(start, at) });
      case 4: return Array.from({ length: n }, item);
      case 5: return Object.assign(new Map(Array.from({ length: n }, () => [item(), item()])),
        { whole: bytes.subarray(start, at) });
      case 6: return item();
      default: return n;
    }
  };
  return item();
}

async function rootOf(leaf, index, size, path) {
  need(index >= 0n && index < size, 'the entry lies outside the log');
  let hash = await sha256([0], leaf);
  for (let last = size - 1n; last > 0n; index >>= 1n, last >>= 1n) {
    if ((index ^ 1n) > last) continue;
    need(path.length, 'the path is too short');
    hash = await (index & 1n ? sha256([1], path.shift(), hash) : sha256([1], hash, path.shift()));
  }
  need(!path.length, 'the path is too long');
  return hash;
}

// openRecord returns the payload and signer of a signed record, or throws if the signature is invalid.
async function openRecord(record, otherwise) {
  const [header, , payload, signature] = cbor(record), key = cbor(header).get(4);
  const message = join([0x84, 0x6a], utf8('Signature1'), header.whole, [0x40], payload.whole);
  need(await signed(key, signature, message), otherwise);
  return { payload: cbor(payload), key };
}

// keepersOf reads a mesh file or a membership change, which use the same map keys for these fields.
const keepersOf = (members, from) =>
  ({ keys: members.get(2).map(k => k.get(1)), quorum: Math.max(members.get(3), 1), from });

const CBOR_TRUE = 21;

// isOperatorsChange reports whether one of a team's operators may make a change alone, and has approved it. That is a
// restoration, or a change that leaves the keepers and the mint as they are.
function isOperatorsChange(mesh, before, change, approvers) {
  const operators = [before.get(4), ...before === mesh ? [] : before.get(6) ?? []].map(letters);
  const signers = members => String([...keepersOf(members).keys.map(letters), keepersOf(members).quorum, letters(members.get(4))]);
  const isAllowed = change.get(7) === CBOR_TRUE || signers(change) === signers(before);
  return mesh.get(6).get(17) === CBOR_TRUE && isAllowed && operators.some(key => approvers.has(key));
}

// openHead checks a tree head against the keepers in force at its size, or later ones. The terms are newest first.
async function openHead(id, head, notes, terms) {
  const [origin, size, root] = head.split('\n');
  need(origin === 'idlemesh/' + id, 'the tree head belongs to another mesh');
  for (const { keys, quorum, from } of terms) {
    const signers = new Set();
    for (const line of notes.trim().split('\n')) {
      for (const key of keys) {
        if (await signed(key, unbase64(line.split(' ')[2]).slice(4), utf8(head + '\n'))) signers.add(letters(key));
      }
    }
    if (signers.size >= quorum) return { size: BigInt(size), root: letters(unbase64(root)), signers, keys };
    if (BigInt(size) >= from) break;
  }
  throw new Error('too few keepers signed the tree head');
}

// followChain verifies the membership chain and returns each term of keepers with its first log size, newest first.
async function followChain(id, mesh, bytes) {
  const terms = [keepersOf(mesh, 0n)];
  if (!bytes.length) return terms;
  const chain = cbor(bytes), links = chain.get(1);
  let before = mesh;
  for (const link of links) {
    const entry = cbor(cbor(cbor(link.get(2)).get(2))[2]), change = entry.get(42), approvers = new Set();
    need(change?.get(1) === terms.length, 'the membership changes are out of order');
    // The keepers approve the hash of [mesh, {1: 1, 2: 33, 4: 0, 5: zero hash, 42: change}].
    const body = join([0xa5, 1, 1, 2, 0x18, 33, 4, 0, 5, 0x58, 32], new Uint8Array(32), [0x18, 42], change.whole);
    const matter = letters(await sha256([0x82], mesh.whole, body));
    for (const approval of entry.get(9) ?? []) {
      const { payload, key } = await openRecord(approval, 'an approval is not signed');
      if (letters(payload.get(1)) === matter) approvers.add(letters(key));
    }
    const { keys, quorum } = terms[0];
    const hasQuorum = keys.filter(k => approvers.has(letters(k))).length >= quorum;
    need(hasQuorum || isOperatorsChange(mesh, before, change, approvers), 'too few keepers approved a membership change');
    before = change;
    terms.unshift(keepersOf(change, BigInt(link.get(1)) + 1n));
  }
  const [head, notes] = new TextDecoder().decode(chain.get(2)).split('\n\n');
  const { size, root } = await openHead(id, head, notes, terms);
  for (const link of links) {
    const found = await rootOf(link.get(2), BigInt(link.get(1)), size, link.get(3) ?? []);
    need(letters(found) === root, 'a membership change is not in the log');
  }
  return terms;
}

// verify yields a message for each check that passes, and throws at the first failure.
async function* verify(id, page) {
  need(crypto.subtle, 'browsers verify only over HTTPS or on localhost');
  need(/^[a-z2-7]{52}$/.test(id), 'a mesh ID has 52 characters from a-z, 2-7');
  const file = unbase64(page.mesh);
  need(letters(await sha256(file)) === id, 'this ledger belongs to another mesh');
  yield 'The mesh file matches that ID.';

  const terms = await followChain(id, cbor(cbor(file)[2]), unbase64(page.members));
  if (terms.length > 1) yield 'A quorum of keepers, or an operator of the team, approved each membership change.';

  const [top, head, notes] = new TextDecoder().decode(unbase64(page.proof)).split('\n\n');
  const { size, root, signers, keys } = await openHead(id, head, notes, terms);
  yield `${signers.size} of ${keys.length} keepers signed the root.`;

  const [, extra, index, ...path] = top.split('\n').map(line => line.split(' ').at(-1));
  const leaf = unbase64(extra), found = await rootOf(leaf, BigInt(index), size, path.map(unbase64));
  need(letters(found) === root, 'the path does not lead to the root');
  yield `The path leads from entry ${index} to that root.`;

  const entry = cbor(leaf).get(2);
  need(index === page.index && letters(await sha256(entry)) === page.hash, 'the proof belongs to another entry');
  const author = await openRecord(entry, 'its author did not sign the entry');
  yield `${letters(await sha256(author.key)).slice(0, 12)} signed the entry.`;
}

const form = document.getElementById('verify');
const line = (tag, className, textContent) => Object.assign(document.createElement(tag), { className, textContent });
form.onsubmit = async e => {
  e.preventDefault();
  const lines = [], id = form.elements.mesh.value.split('#').at(-1).trim().toLowerCase();
  try {
    for await (const text of verify(id, form.dataset)) lines.push(line('p', 'state done', text));
    lines.push(line('b', 'good', 'Verified.'));
  } catch (error) {
    lines.push(line('b', 'bad', `Not verified: ${error.message}.`));
  }
  form.querySelector('[role=status]').replaceChildren(...lines);
};
form.querySelector('button').disabled = false;
