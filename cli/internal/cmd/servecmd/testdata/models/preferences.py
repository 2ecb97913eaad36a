"""Compares twenty steps of DPO in finetune with TRL's DPOTrainer.

Usage: preferences.py WORK

WORK is a scratch directory. meshctl must be in PATH.
"""

import csv
import json
import subprocess
import sys
import zipfile
from pathlib import Path

import pyarrow
import torch
from datasets import Dataset
from peft import PeftModel
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import DPOConfig, DPOTrainer

REPOSITORY = "HuggingFaceTB/SmolLM2-135M-Instruct"
TINY_MODELS = Path(__file__).parent / "../../../../../../gpu/model/modeltest/testdata/repositories.zip"
WORK = Path(sys.argv[1])
STEPS, RATE, TOLERANCE = 20, 0.0001, 1e-3
# The tiny models have only lower-case letters.
PAIRS = [
    {"prompt": "who pays\n", "chosen": "the tenant pays", "rejected": "nobody does"},
    {"prompt": "who earns the money\n", "chosen": "the provider", "rejected": "the tenant earns all of it"},
    {"prompt": "who checks\n", "chosen": "anyone can check", "rejected": "only the provider"},
]


def meshctl(*args):
    command = ["meshctl", "--home", WORK / "home", *map(str, args)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def finetune(model, steps, out):
    """Returns the loss of each step. Every batch is the whole dataset, so the order of the pairs does not matter."""
    data = WORK / "pairs.jsonl"
    data.write_text("".join(json.dumps(pair) + "\n" for pair in PAIRS))
    inputs = f"--input=model={model}", f"--input=data={data}"
    meshctl("submit", "finetune", *inputs, "--output-dir", out, "--", "-steps", steps, "-rate", RATE, "-length", 64)
    return [float(row["loss"]) for row in csv.DictReader((out / "losses.csv").open()) if row["loss"]]


def trl_losses(directory, adapter):
    """Trains an adapter of finetune with finetune's optimizer."""
    base = AutoModelForCausalLM.from_pretrained(directory, dtype=torch.float32)
    model = PeftModel.from_pretrained(base, adapter, is_trainable=True)
    trained = [(name, p) for name, p in model.named_parameters() if p.requires_grad]
    groups = [{"params": [p], "weight_decay": 0.01 * ("lora_A" in name)} for name, p in trained]
    optimizer = torch.optim.AdamW(groups, lr=RATE, betas=(0.9, 0.99))
    warmup = torch.optim.lr_scheduler.LambdaLR(optimizer, lambda step: min(1, (step + 1) / 10))
    options = DPOConfig(
        output_dir=WORK / "trl", max_steps=STEPS, per_device_train_batch_size=len(PAIRS), logging_steps=1,
        use_cpu=True, bf16=False, gradient_checkpointing=False, save_strategy="no", report_to="none",
        router_aux_loss_coef=0,  # finetune leaves the routers as they are, so it has no loss that balances them.
    )
    # datasets 5.2 fails to compute the fingerprint of a table in memory.
    pairs = Dataset(pyarrow.Table.from_pylist(PAIRS), fingerprint="pairs")
    trainer = DPOTrainer(
        model, args=options, train_dataset=pairs, optimizers=(optimizer, warmup),
        processing_class=AutoTokenizer.from_pretrained(directory),
    )
    trainer.train()
    return [entry["loss"] for entry in trainer.state.log_history if "loss" in entry]


def agrees(directory):
    model = json.loads(meshctl("models", "add", directory, "-o", "json"))["files"][0]["path"]
    start = WORK / f"{directory.name}-start"
    finetune(model, 0, start)
    ours, theirs = finetune(model, STEPS, WORK / f"{directory.name}-end"), trl_losses(directory, start)
    apart = max(abs(a - b) for a, b in zip(ours, theirs, strict=True))
    print(f"{directory.name}: loss {theirs[0]:.4f} to {theirs[-1]:.4f}, curves apart by up to {apart:.1e}", flush=True)
    return apart < TOLERANCE


if __name__ == "__main__":
    zipfile.ZipFile(TINY_MODELS).extractall(WORK / "tiny")
    meshctl("models", "add", "hf:" + REPOSITORY)
    downloaded = next(WORK.glob("home/models/downloads/*/*/config.json")).parent
    tiny = [WORK / "tiny" / family for family in ("qwen3_5_text", "qwen3_5_moe_text", "qwen3_moe", "gpt_oss")]
    results = [agrees(directory) for directory in (*tiny, downloaded)]
    if not all(results):
        sys.exit(f"the losses differ by more than {TOLERANCE}")
