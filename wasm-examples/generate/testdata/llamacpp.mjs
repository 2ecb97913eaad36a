// Prints llama.cpp's logits for each greedy step as JSON, through the npm package node-llama-cpp. The argument is a JSON
// request.
import {getLlama} from "node-llama-cpp";

const {Model, Prompt, Steps} = JSON.parse(process.argv[2]);
const llama = await getLlama({gpu: false, build: "never", skipDownload: true, logLevel: "error", maxThreads: 1});
const model = await llama.loadModel({modelPath: Model});
const context = await model.createContext({contextSize: 1024, batchSize: 512, threads: 1, flashAttention: false});
const sequence = context.getSequence();

const steps = [];
for (let next = Prompt; steps.length < Steps; ) {
  const out = await sequence.controlledEvaluate([...next.slice(0, -1), [next.at(-1), {generateNext: {logits: true}}]]);
  const logits = [];
  for (const [token, v] of out.at(-1).next.logits) logits[token] = v;
  steps.push(logits);
  next = [logits.reduce((best, v, i) => (v > logits[best] ? i : best), 0)];
}
console.log(JSON.stringify(steps));
