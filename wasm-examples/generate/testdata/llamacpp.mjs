// Runs llama.cpp through the npm package node-llama-cpp. The argument is a JSON request, and
// the JSON result goes to stdout.
import {getLlama} from "node-llama-cpp";

const {Model, Prompt, Steps, Threads, Flash, Timed} = JSON.parse(process.argv[2]);
const llama = await getLlama({gpu: false, build: "never", skipDownload: true, logLevel: "error", maxThreads: Threads});
const model = await llama.loadModel({modelPath: Model});
const context = await model.createContext({contextSize: 1024, batchSize: 512, threads: Threads, flashAttention: Flash});
const sequence = context.getSequence();

// seconds generates tokens, and returns the time of the first and of the remaining ones.
async function seconds(prompt, tokens) {
  await sequence.clearHistory();
  const times = [performance.now()];
  for await (const _ of sequence.evaluate(prompt, {temperature: 0, yieldEogToken: true})) {
    if (times.push(performance.now()) > tokens) break;
  }
  return [(times[1] - times[0]) / 1000, (times[tokens] - times[1]) / 1000];
}

const answer = {Release: llama.llamaCppRelease.release, System: llama.systemInfo, Logits: []};
if (Timed) {
  await seconds(Prompt.slice(0, 32), 4);
  answer.Prefill = Prompt.length / (await seconds(Prompt, 1))[0];
  answer.Decode = Steps / (await seconds(Prompt.slice(0, 1), Steps + 1))[1];
}
for (let next = Prompt; !Timed && answer.Logits.length < Steps; ) {
  const out = await sequence.controlledEvaluate([...next.slice(0, -1), [next.at(-1), {generateNext: {logits: true}}]]);
  const logits = [];
  for (const [token, v] of out.at(-1).next.logits) logits[token] = v;
  answer.Logits.push(logits);
  next = [logits.reduce((best, v, i) => (v > logits[best] ? i : best), 0)];
}
console.log(JSON.stringify(answer));
