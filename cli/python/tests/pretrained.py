"""Measures what pretrained weights cost the client, with default options: pretrained.py CASE [DTYPE [PRECISION]]

upload: two LoRA runs on trained SmolLM2-135M, which must be in the cache of huggingface_hub. A mock hub serves it.
memory: the dry run of LoRA on Llama 3 8B's shape, from sparse files that from_pretrained maps. It needs Linux.
"""

import json
import os
import re
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

import huggingface_hub
import idlemesh
import peft
import psutil
import torch
import transformers as T
from cases import own_loss
from hub import mock_hub
from processes import temporary_mesh


def train(model, tokens, targets, **options):
    model = peft.get_peft_model(model, peft.LoraConfig(r=16, target_modules=targets)).train()
    optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad])
    ids = torch.randint(1000, (1, tokens))
    batches = [{"input_ids": ids, "attention_mask": torch.ones_like(ids), "labels": ids}] * 2
    return idlemesh.train(model, own_loss, optimizer, batches, **options)


def upload(_, dtype="auto", precision="float32"):
    name = "HuggingFaceTB/SmolLM2-135M"
    size = os.path.getsize(huggingface_hub.hf_hub_download(name, "model.safetensors", local_files_only=True))
    with (
        mock_hub(huggingface_hub.constants.HF_HUB_CACHE) as hub,
        temporary_mesh(f"--hub={hub.url}", "--cpu-memory=4GiB"),
    ):
        for label in ("first", "again"):
            model = T.AutoModelForCausalLM.from_pretrained(name, dtype=dtype, local_files_only=True)
            run = train(model, 32, ["q_proj", "v_proj"], precision=precision)
            run.wait()
            sent = run.quote.upload_bytes
            print(f"{label}: {sent / 1e6:.1f} MB uploaded, {sent / size:.1%} of the file; {len(hub.requests)} requests")
            hub.requests.clear()


def save_sparsely(config, directory):
    """Saves a model in bfloat16 whose tensors are zeros, apart from their first elements."""
    with torch.device("meta"):
        tensors = T.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16).state_dict()
    header, end = {}, 0
    for name, x in tensors.items():
        header[name] = {"dtype": "BF16", "shape": list(x.shape), "data_offsets": [end, end + x.nbytes]}
        end += x.nbytes
    text = json.dumps({"__metadata__": {"format": "pt"}, **header}).encode()
    text += b" " * (-len(text) % 8)
    config.save_pretrained(directory)
    with (directory / "model.safetensors").open("wb") as file:
        start = file.write(len(text).to_bytes(8, "little") + text)
        for entry in header.values():
            file.seek(start + entry["data_offsets"][0])
            file.write(torch.randn(32).bfloat16().view(torch.uint8).numpy())
        file.truncate(start + end)


def unmapped_bytes(process):
    """Returns the resident memory of a process without that of mapped files."""
    with suppress(OSError):
        status = Path(f"/proc/{process.pid}/status").read_text()
        return 1024 * sum(map(int, re.findall(r"Rss(?:Anon|Shmem):\s*(\d+)", status)))
    return 0


def memory(directory, dtype="auto", precision="float32"):
    sizes = {"vocab_size": 128256, "hidden_size": 4096, "intermediate_size": 14336, "num_hidden_layers": 32}
    save_sparsely(T.LlamaConfig(**sizes, num_attention_heads=32, num_key_value_heads=8), directory)
    samples, done, client = [], threading.Event(), psutil.Process()

    def watch(node):
        while not done.wait(0.05):
            commands = set(client.children(recursive=True)) - {node, *node.children(recursive=True)}
            samples.append((unmapped_bytes(client), sum(map(unmapped_bytes, commands))))

    with temporary_mesh("--quota=20GiB", "--cpu-memory=20GiB") as mesh:
        watcher = threading.Thread(target=watch, args=[psutil.Process(mesh.nodes["gateway"].pid)])
        watcher.start()
        began = time.monotonic()
        try:
            model = T.AutoModelForCausalLM.from_pretrained(directory, dtype=dtype)
            run = train(model, 2048, "all-linear", precision=precision, dry_run=True)
            print(f"{time.monotonic() - began:.0f} s; compared: {run.compared}; {run.quote}")
        finally:
            done.set()
            watcher.join()
            python, meshctl = (max(column) / 2**30 for column in zip(*samples))
            print(f"peak: {max(map(sum, samples)) / 2**30:.2f} GiB; Python {python:.2f} GiB, meshctl {meshctl:.2f} GiB")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        os.environ["IDLEMESH_CACHE"] = os.path.join(temporary, "cache")
        {"upload": upload, "memory": memory}[sys.argv[1]](Path(temporary), *sys.argv[2:])
