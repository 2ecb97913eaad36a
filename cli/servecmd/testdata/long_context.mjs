// Times llama.cpp through the npm package node-llama-cpp, which has builds for each CPU generation. The request is JSON
// on stdin. Memory is the peak resident size, less that of Node.js before the model was loaded.
import {readFileSync} from "node:fs";
import {getLlama} from "node-llama-cpp";

const {Model, Prompt, Steps, Threads, Flash, KV} = JSON.parse(readFileSync(0, "utf8"));
const llama = await getLlama({gpu: false, build: "never", skipDownload: true, logLevel: "error", maxThreads: Threads});
const before = process.memoryUsage.rss();
const model = await llama.loadModel({modelPath: Model});
const context = await model.createContext({
  contextSize: Prompt.length + Steps + 1, batchSize: 512, threads: Threads, flashAttention: Flash,
  experimentalKvCacheKeyType: KV, experimentalKvCacheValueType: KV,
});
const times = [performance.now()];
for await (const _ of context.getSequence().evaluate(Prompt, {temperature: 0, yieldEogToken: true})) {
  if (times.push(performance.now()) > Steps) break;
}
console.log(JSON.stringify({
  Release: llama.llamaCppRelease.release,
  Prefill: 1000 * Prompt.length / (times[1] - times[0]),
  Decode: 1000 * (Steps - 1) / (times[Steps] - times[1]),
  MB: (1024 * process.resourceUsage().maxRSS - before) / 1e6,
}));
