// Tests the server with openai and @ai-sdk/openai, which read their base URL and key from the environment.
import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';
import { openai } from '@ai-sdk/openai';
import { embed, generateText, Output, stepCountIs, streamText, tool } from 'ai';
import OpenAI, { toFile } from 'openai';
import { zodTextFormat } from 'openai/helpers/zod';
import { z } from 'zod';

const real = 'HuggingFaceTB/SmolLM2-135M-Instruct', agent = 'agent:1b';
const prompt = 'What is the capital of France? Answer in one sentence.';
const Capital = z.object({ city: z.enum(['Berlin', 'Paris', 'Rome']) });

const client = new OpenAI();
const body = { model: real, temperature: 0, messages: [{ role: 'user', content: prompt }] };
assert.match((await client.chat.completions.create(body)).choices[0].message.content, /Paris/);
const q = { model: real, temperature: 0, input: prompt };
assert.match((await client.responses.stream(q).finalResponse()).output[0].content[0].text, /Paris/);
assert.equal((await client.responses.parse({ ...q, text: { format: zodTextFormat(Capital, 'c') } })).output_parsed.city, 'Paris');

const line = JSON.stringify({ custom_id: 'a', method: 'POST', url: '/v1/responses', body: q });
const file = await client.files.create({ file: await toFile(Buffer.from(line), 'in.jsonl'), purpose: 'batch' });
let batch = await client.batches.create({ input_file_id: file.id, endpoint: '/v1/responses', completion_window: '24h' });
while (batch.status === 'in_progress') batch = await setTimeout(100).then(() => client.batches.retrieve(batch.id));
assert.match(await (await client.files.content(batch.output_file_id)).text(), /Paris/);
console.log('ok openai: chat, responses, batches');

assert.match((await generateText({ model: openai(real), prompt, temperature: 0 })).text, /Paris/);
const Record = z.object({
  id: z.uuid(), at: z.iso.datetime(), mail: z.email().max(30), size: z.number().int().min(3).max(7),
  code: z.string().startsWith('a').endsWith('b').max(4), pair: z.tuple([z.boolean(), z.null()]),
  pet: z.discriminatedUnion('kind', [z.object({ kind: z.literal('cat') }), z.object({ kind: z.literal('dog'), old: z.boolean() })]),
});
Record.parse((await generateText({ model: openai(real), prompt, temperature: 0, output: Output.object({ schema: Record }) })).output);
for (const model of [openai(agent), openai.chat(agent)]) {
  const cities = [];
  const result = streamText({
    model, prompt, stopWhen: stepCountIs(2), onError: ({ error }) => assert.fail(error),
    tools: { weather: tool({ inputSchema: z.object({ city: z.string() }), execute: ({ city }) => cities.push(city) }) },
  });
  assert.deepEqual((await result.steps).map(step => step.text), ['Checking.', 'Checking.']);
  assert.deepEqual(cities, ['Oslo', 'Oslo']);
}
assert.equal((await embed({ model: openai.embedding(real), value: 'a cat' })).embedding.length, 576);
console.log('ok @ai-sdk/openai: text, structured output, tools over two steps, embeddings');

const from = async Origin => (await fetch(`${process.env.OPENAI_BASE_URL}/models`, { headers: { Origin } })).status;
assert.deepEqual([await from('http://localhost:5173'), await from('http://localhost:5174')], [200, 403]);
