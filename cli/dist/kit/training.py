"""An ordinary training script, for plain Python and for python -m idlemesh: training.py MODEL-PRECISION [FLAG...]

It prints its losses, the time of a step and a hash of the trained weights as JSON. The precision is float32, bf16, or
mixed for each in turn. With --small the models are tiny, and with --pause the script waits halfway for a line.
"""

import hashlib
import json
import sys
import time
from typing import Any

import torch
from torch import nn

WARM_UP = 5

type Case = tuple[nn.Module, dict[str, torch.Tensor]]


class Classifier(nn.Module):
    """Gives a plain model the interface of those in transformers."""

    def __init__(self, body: nn.Module) -> None:
        super().__init__()
        self.body = body

    def forward(self, x: torch.Tensor, labels: torch.Tensor) -> dict[str, torch.Tensor]:
        return {"loss": nn.functional.cross_entropy(self.body(x).flatten(0, -2), labels.flatten())}


def encoder(is_small: bool) -> Case:
    """Returns a transformer that needs only PyTorch. Its weights are uniform, because normal ones vary between CPUs."""
    width, rows, length = (64, 2, 8) if is_small else (128, 4, 64)
    layers = [nn.TransformerEncoderLayer(width, width // 64, 2 * width, batch_first=True) for _ in range(2 - is_small)]
    embedding = nn.Embedding.from_pretrained(torch.rand(256, width) - 0.5, freeze=False)
    ids = torch.randint(256, (rows, length))
    return Classifier(nn.Sequential(embedding, *layers, nn.Linear(width, 256))), {"x": ids, "labels": ids.roll(1)}


def tokens(vocabulary: int, rows: int, length: int) -> dict[str, torch.Tensor]:
    ids = torch.randint(vocabulary, (rows, length))
    return {"input_ids": ids, "labels": ids}


def tiny_sizes() -> dict[str, Any]:
    return {"vocab_size": 256, "hidden_size": 64, "num_hidden_layers": 1, "num_attention_heads": 1}


def bert(is_small: bool) -> Case:
    import transformers

    config = transformers.BertConfig(**tiny_sizes(), intermediate_size=64) if is_small else transformers.BertConfig()
    rows, length = (2, 8) if is_small else (32, 128)
    batch = tokens(config.vocab_size, rows, length) | {"labels": torch.arange(rows) % 2}
    return transformers.BertForSequenceClassification(config), batch


def gpt2(is_small: bool) -> Case:
    import transformers

    config = transformers.GPT2Config(use_cache=False, **(tiny_sizes() if is_small else {}))
    rows, length = (2, 8) if is_small else (8, 1024)
    return transformers.GPT2LMHeadModel(config), tokens(config.vocab_size, rows, length)


def lora(is_small: bool) -> Case:
    """Returns adapters of rank 16 on four layers with the widths of Llama 3 8B."""
    import peft
    import transformers

    sizes = {"vocab_size": 32000, "hidden_size": 4096, "num_hidden_layers": 4, "num_attention_heads": 32}
    sizes |= {"intermediate_size": 14336, "num_key_value_heads": 8}
    if is_small:
        sizes = tiny_sizes() | {"intermediate_size": 64}
    config = transformers.LlamaConfig(use_cache=False, **sizes)
    base = transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
    model = peft.get_peft_model(base, peft.LoraConfig(r=16, target_modules="all-linear"))
    return model, tokens(config.vocab_size, 1, 8 if is_small else 2048)


def resnet(is_small: bool) -> Case:
    from torchvision import models

    rows, side = (2, 32) if is_small else (64, 224)
    pictures = torch.randint(256, (rows, 3, side, side)) / 255 - 0.5
    model = models.resnet18() if is_small else models.resnet50()
    if is_small:
        model.layer2 = model.layer3 = model.layer4 = nn.Identity()
        model.fc = nn.Linear(64, 1000)
    return Classifier(model), {"x": pictures, "labels": torch.randint(1000, (rows,))}


def main(case: str, *flags: str) -> None:
    name, precision = case.split("-")
    is_small = "--small" in flags
    steps = 100 if name == "encoder" else WARM_UP + 20
    if is_small:
        steps = WARM_UP + 1
    device = "cuda" if torch.cuda.is_available() else "cpu"
    torch.manual_seed(0)
    model, batch = {build.__name__: build for build in (encoder, bert, gpt2, lora, resnet)}[name](is_small)
    model.to(device).train()
    trained = [p for p in model.parameters() if p.requires_grad]
    optimizer = torch.optim.AdamW(trained, 1e-3 if name == "encoder" else 1e-5)
    losses, clocks = [], []
    for step in range(1, steps + 1):
        is_half = precision == "bf16" or precision == "mixed" and step % 2 == 0
        with torch.autocast(device, torch.bfloat16, enabled=is_half):
            loss = model(**{key: value.to(device) for key, value in batch.items()})["loss"]
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        losses.append(loss.detach())
        if step in (WARM_UP, steps):
            trained[-1].detach().flatten()[0].item()  # This waits until the device has finished the step.
            clocks.append((time.perf_counter(), time.process_time()))
        if step == steps // 2 and "--pause" in flags:
            print(f"step {step} has the loss {loss.item()}", flush=True)
            input()
    step_ms, cpu_ms = (1000 * (end - start) / (steps - WARM_UP) for start, end in zip(*clocks, strict=True))
    weights = hashlib.sha256()
    for parameter in trained:
        weights.update(parameter.detach().cpu().float().numpy().tobytes())
    result = {"device": device, "version": torch.__version__, "steps": steps, "step_ms": step_ms, "cpu_ms": cpu_ms}
    print(json.dumps(result | {"losses": [loss.item() for loss in losses], "hash": weights.hexdigest()[:16]}))


if __name__ == "__main__":
    main(*sys.argv[1:])
