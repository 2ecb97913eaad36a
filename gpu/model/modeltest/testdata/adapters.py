"""Writes a random LoRA adapter for each tiny model, with the logits, gradient and losses that peft computes.

Usage: adapters.py repositories.zip adapters.zip

Like repositories.py, it replaces those of Gemma 4, Qwen 3.5 and gpt-oss with transformers 5, and the others with
transformers 4.57.
"""

import io
import json
import re
import sys
import tempfile
import zipfile
from pathlib import Path

import peft
import torch
import transformers
from safetensors.torch import save_file
from transformers import AutoModelForCausalLM

# These further adapters are for the Llama model, and are saved in BF16.
VARIANTS = {
    "rslora": {"r": 3, "use_rslora": True},
    "partial": {"target_modules": ["q_proj", "v_proj"], "layers_to_transform": [1], "lora_dropout": 0.1},
    "patterns": {"rank_pattern": {"k_proj": 4, r"1\.mlp.*": 1}, "alpha_pattern": {"o_proj": 1}, "use_rslora": True},
}
NEWER_FAMILIES = ("gemma4", "qwen3_5", "gpt_oss")
# These are the projections that finetune adapts, which leaves out experts and routers.
TARGETS = r"model\.(language_model\.)?layers\.\d+\.(self_attn|linear_attn|mlp|mlp\.shared_expert)\.\w*proj\w*"


def train(model, trained, tokens, labels):
    """Returns the losses of ten steps with the optimizer of finetune, which does not decay the matrices B."""
    groups = [
        {"params": [w for name, w in trained.items() if factor in name], "weight_decay": decay}
        for factor, decay in (("lora_A", 0.01), ("lora_B", 0))
    ]
    optimizer, losses = torch.optim.AdamW(groups, lr=0.001, betas=(0.9, 0.99)), []
    for _ in range(10):
        optimizer.zero_grad()
        loss = model(tokens, labels=labels).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(trained.values(), 1)
        optimizer.step()
        losses.append(round(loss.item(), 6))
    return losses


def save(base, directory, options):
    torch.manual_seed(1)
    model = AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32, attn_implementation="eager")
    model.name_or_path = base.name
    linear = [name for name, module in model.named_modules() if isinstance(module, torch.nn.Linear)]
    targets = [name for name in linear if re.fullmatch(TARGETS, name)]
    config = peft.LoraConfig(**{"r": 2, "lora_alpha": 4, "target_modules": targets} | options)
    model = peft.get_peft_model(model, config).eval()
    trained = {name.replace(".default", ""): w for name, w in model.named_parameters() if w.requires_grad}
    for weight in trained.values():
        weight.data = torch.randint_like(weight, -2, 3) / 16
    ids = json.loads((base / "expected.json").read_text())["ids"]
    logits = [round(x, 5) for x in model(torch.tensor([ids])).logits[0, -1].tolist()]
    labels = torch.tensor([ids, [*ids[1:], -100]])
    tokens = labels.clamp(min=0)
    labels[:, :3] = -100
    loss = model(tokens, labels=labels).loss
    loss.backward()
    directory.mkdir(parents=True, exist_ok=True)
    expected = {"ids": ids, "logits": logits, "loss": loss.item()}
    if options:
        model.to(torch.bfloat16)
    else:
        save_file({name: w.grad for name, w in trained.items()}, directory / "gradient.safetensors")
    model.save_pretrained(directory, save_embedding_layers=False)
    (directory / "README.md").unlink()
    if not options:
        expected["losses"] = train(model, trained, tokens, labels)
    (directory / "expected.json").write_text(json.dumps(expected))


if __name__ == "__main__":
    previous, newer = io.BytesIO(Path(sys.argv[2]).read_bytes()), int(transformers.__version__.split(".")[0]) >= 5
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[2], "w") as out:
        bases, adapters = Path(work, "bases"), Path(work, "adapters")
        zipfile.ZipFile(sys.argv[1]).extractall(bases)
        zipfile.ZipFile(previous).extractall(adapters)
        for base in bases.iterdir():
            if base.name.startswith(NEWER_FAMILIES) == newer and (base / "expected.json").exists():
                save(base, adapters / base.name, {})
        for name, options in () if newer else VARIANTS.items():
            save(bases / "llama", adapters / name, options)
        for path in sorted(adapters.glob("*/*")):
            out.writestr(zipfile.ZipInfo(str(path.relative_to(adapters))), path.read_bytes(), zipfile.ZIP_DEFLATED, 9)
