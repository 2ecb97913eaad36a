"""Compares Idlemesh with transformers, peft and llama.cpp.

compare.py perplexity WORK OUT.json   records the references that TestTrainedModel compares with
compare.py finetune WORK              checks loss curves and adapters against peft

WORK is a scratch directory. meshctl and llama.cpp's programs must be in PATH.
"""

import csv
import json
import math
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import torch
from peft import PeftModel
from transformers import AutoModelForCausalLM, AutoTokenizer

REPOSITORY = "HuggingFaceTB/SmolLM2-135M-Instruct"
HERE = Path(__file__).parent
TINY_MODELS = HERE / "../../../../../../gpu/model/modeltest/testdata/repositories.zip"
CONTEXT, CHUNKS = 512, 8
WORK = Path(sys.argv[2])


def run(*args):
    done = subprocess.run(list(map(str, args)), capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        sys.exit(f"{args}: {done.stderr[-2000:]}")
    return done


def meshctl(*args):
    return run("meshctl", "--home", WORK / "home", *args).stdout


def add(source, *flags):
    return json.loads(meshctl("models", "add", source, "-o", "json", *flags))["files"][0]["path"]


def downloaded():
    """Returns the directory into which meshctl has downloaded the repository."""
    return next(WORK.glob("home/models/downloads/*/*/config.json")).parent


def llama_perplexity(model, text):
    done = run("llama-perplexity", "-m", model, "-f", text, "-c", CONTEXT, "-b", CONTEXT, "--chunks", CHUNKS)
    return float(re.search(r"Final estimate: PPL = ([\d.]+)", done.stdout + done.stderr)[1])


@torch.no_grad()
def transformers_perplexity(text):
    """Scores the second half of each chunk, as llama-perplexity does."""
    ids = AutoTokenizer.from_pretrained(downloaded())(text).input_ids[: CONTEXT * CHUNKS]
    model, losses = AutoModelForCausalLM.from_pretrained(downloaded(), dtype=torch.float32), []
    for chunk in torch.tensor(ids).view(CHUNKS, CONTEXT):
        logits = model(chunk[None], logits_to_keep=CONTEXT // 2).logits[0]
        losses.append(torch.nn.functional.cross_entropy(logits[:-1], chunk[CONTEXT // 2 + 1 :]).item())
    return round(math.exp(sum(losses) / CHUNKS), 4)


def perplexity(out):
    text = WORK / "opticks.txt"
    source = Path(run("go", "env", "GOROOT").stdout.strip(), "src/testdata/Isaac.Newton-Opticks.txt")
    text.write_bytes(source.read_bytes()[:20000])
    half = add("hf:" + REPOSITORY, "--quantize", "f16")
    results = {"f16": {"transformers": transformers_perplexity(text.read_text())}}
    for mix in "q8_0", "q4_k_m":
        ours, theirs = add("hf:" + REPOSITORY, "--quantize", mix), WORK / f"{mix}.gguf"
        run("llama-quantize", half, theirs, mix)
        results[mix] = {"llama.cpp": llama_perplexity(ours, text), "llama-quantize": llama_perplexity(theirs, text)}
    print(results)
    Path(out).write_text(json.dumps(results, indent=2) + "\n")


def labelled(tokenizer, messages):
    """Returns the tokens of a conversation, and labels that cover each reply and its EOS token."""
    ids = tokenizer.apply_chat_template(messages)
    labels = [-100] * len(ids)
    for i, message in enumerate(messages):
        if message["role"] == "assistant":
            start = len(tokenizer.apply_chat_template(messages[:i], add_generation_prompt=True))
            end = ids.index(tokenizer.eos_token_id, start) + 1
            labels[start:end] = ids[start:end]
    bos = [tokenizer.bos_token_id] * len(tokenizer("").input_ids)
    return torch.tensor([bos + ids]), torch.tensor([[-100] * len(bos) + labels])


def mean_loss(model, examples):
    counts = [(labels >= 0).sum() for _, labels in examples]
    return sum(model(ids, labels=labels).loss * n for (ids, labels), n in zip(examples, counts)) / sum(counts)


def peft_curve(model, examples, steps):
    """Trains with finetune's optimiser settings."""
    named = [(name, p) for name, p in model.named_parameters() if p.requires_grad]
    groups = [{"params": [p], "weight_decay": 0.01 * ("lora_A" in name)} for name, p in named]
    optimiser, losses = torch.optim.AdamW(groups, lr=0.001, betas=(0.9, 0.99)), []
    warmup = torch.optim.lr_scheduler.LambdaLR(optimiser, lambda step: min(1, (step + 1) / 10))
    for _ in range(steps):
        loss = mean_loss(model, examples)
        loss.backward()
        torch.nn.utils.clip_grad_norm_([p for _, p in named], 1)
        optimiser.step()
        optimiser.zero_grad()
        warmup.step()
        losses.append(loss.item())
    return losses


def compare_curves(directory, data, steps=20):
    """Every batch is the whole dataset, so the order of the examples does not matter."""
    gguf, start, end = add(directory), WORK / f"{directory.name}-start", WORK / f"{directory.name}-end"
    for out, n in (start, 0), (end, steps):
        inputs = [f"--input={name}={path}" for name, path in [("model", gguf), ("data", data), ("validation", data)]]
        meshctl("submit", "finetune", *inputs, "--output-dir", out, "--", "-steps", n)
    rows = list(csv.DictReader((end / "losses.csv").read_text().splitlines()))
    tokenizer = AutoTokenizer.from_pretrained(directory)
    examples = [labelled(tokenizer, json.loads(line)["messages"]) for line in data.read_text().splitlines()]

    def adapted(path):
        base = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32)
        return PeftModel.from_pretrained(base, path, is_trainable=True)

    theirs = peft_curve(adapted(start), examples, steps)
    apart = max(abs(float(row["loss"]) - loss) for row, loss in zip(rows[1:], theirs, strict=True))
    loaded = abs(mean_loss(adapted(end), examples).item() - float(rows[-1]["validation_loss"]))
    print(f"{directory.name}: loss {theirs[0]:.4f} to {theirs[-1]:.4f}, curves apart by up to {apart:.1e}; "
          f"the trained adapter's loss in peft differs by {loaded:.1e}", flush=True)
    return max(apart, loaded) < 1e-3


def finetune():
    zipfile.ZipFile(TINY_MODELS).extractall(WORK / "tiny")
    data, plain = HERE / "answers.jsonl", WORK / "plain.jsonl"
    # The tiny models have only lower-case letters.
    plain.write_text(re.sub(r"[.?]", "", data.read_text().lower()))
    add("hf:" + REPOSITORY)
    agree = [compare_curves(WORK / "tiny" / family, plain) for family in ("llama", "qwen2", "qwen3")]
    if not all([*agree, compare_curves(downloaded(), data)]):
        sys.exit("the losses differ by more than 0.001")


if __name__ == "__main__":
    perplexity(sys.argv[3]) if sys.argv[1] == "perplexity" else finetune()
