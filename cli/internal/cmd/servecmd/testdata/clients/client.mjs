// Tests the server with OpenAI's JavaScript client, which reads its base URL and key from the environment.
import assert from 'node:assert/strict';
import OpenAI from 'openai';

const client = new OpenAI();
const chat = client.chat.completions;
const q = { model: 'm', seed: 1, max_completion_tokens: 20, logprobs: true, messages: [{ role: 'user', content: 'Hello' }] };

assert.deepEqual((await client.models.list()).data.map(m => m.id), ['m', 'other']);
const whole = await chat.create(q);
const streamed = await chat.stream({ ...q, stream_options: { include_usage: true } }).finalChatCompletion();
assert.ok(whole.choices[0].message.content);
assert.equal(streamed.choices[0].message.content, whole.choices[0].message.content);
assert.deepEqual(streamed.choices[0].logprobs.content, whole.choices[0].logprobs.content);
assert.equal(streamed.usage.total_tokens, whole.usage.total_tokens);
assert.ok((await client.completions.create({ model: 'm', prompt: 'a', seed: 1 })).choices[0].text);

const [a, b, again] = (await client.embeddings.create({ model: 'm', input: ['a', 'b', 'a'] })).data.map(d => d.embedding);
assert.ok(Math.abs(Math.hypot(...a) - 1) < 1e-5);
assert.deepEqual(a, again);
assert.notDeepEqual(a, b);

const schema = { type: 'object', properties: { n: { type: 'integer' } }, required: ['n'] };
const long = { ...q, max_completion_tokens: 200 };
const parsed = await chat.parse({ ...long, response_format: { type: 'json_schema', json_schema: { name: 'n', schema } } });
assert.ok(Number.isInteger(parsed.choices[0].message.parsed.n));
const called = await chat.stream({ ...long, tool_choice: 'required', tools: [{ type: 'function', function: { name: 'f', parameters: schema } }] }).finalMessage();
assert.ok(Number.isInteger(JSON.parse(called.tool_calls[0].function.arguments).n));
await chat.create({ ...q, messages: [...q.messages, called, { role: 'tool', tool_call_id: called.tool_calls[0].id, content: 'done' }] });

const poor = new OpenAI({ apiKey: process.env.POOR_KEY }).chat.completions;
await assert.rejects(chat.create({ ...q, temperature: 9 }), OpenAI.BadRequestError);
await assert.rejects(new OpenAI({ apiKey: 'wrong' }).models.list(), OpenAI.AuthenticationError);
await assert.rejects(poor.create({ ...q, model: 'other' }), OpenAI.PermissionDeniedError);
await assert.rejects(chat.create({ ...q, model: 'none', stream: true }), OpenAI.NotFoundError);
// An answer's cost depends on the machine's speed, so the cap bounds this loop, and not a number of requests.
const cap = 1e-6;
await assert.rejects(async () => {
  for (let spent = 0; spent <= cap * (1 + 1e-9); ) {
    const { cost } = (await poor.create({ ...long, n: 8 })).usage;
    assert.ok(cost > 0);
    spent += cost;
  }
}, OpenAI.RateLimitError);
console.log('ok list, chat, stream, complete, embed, schema, tools, and errors 400, 401, 403, 404, 429');
