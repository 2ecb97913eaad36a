"""Writes a random LoRA adapter for each dense tiny model, with the logits, loss and gradient that peft computes.

Usage: adapters.py repositories.zip adapters.zip

Like repositories.py, it replaces those of Gemma 4 with transformers 5, and the others with transformers 4.57.
"""

import io
import json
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


def save(base, directory, options):
    torch.manual_seed(1)
    model = AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32, attn_implementation="eager")
    model.name_or_path = base.name
    targets = r"model\.(language_model\.)?layers\..*_proj" if "gemma4" in base.name else "all-linear"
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
    (directory / "expected.json").write_text(json.dumps({"ids": ids, "logits": logits, "loss": loss.item()}))
    if options:
        model.to(torch.bfloat16)
    else:
        save_file({name: w.grad for name, w in trained.items()}, directory / "gradient.safetensors")
    model.save_pretrained(directory, save_embedding_layers=False)
    (directory / "README.md").unlink()


if __name__ == "__main__":
    previous, newer = io.BytesIO(Path(sys.argv[2]).read_bytes()), int(transformers.__version__.split(".")[0]) >= 5
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[2], "w") as out:
        bases, adapters = Path(work, "bases"), Path(work, "adapters")
        zipfile.ZipFile(sys.argv[1]).extractall(bases)
        zipfile.ZipFile(previous).extractall(adapters)
        for base in bases.iterdir():
            config = json.loads((base / "config.json").read_text())
            dense = not config.get("num_experts_per_tok", config.get("top_k_experts")) and "qwen3_5" not in base.name
            if ("gemma4" in base.name) == newer and dense:
                save(base, adapters / base.name, {})
        for name, options in () if newer else VARIANTS.items():
            save(bases / "llama", adapters / name, options)
        for path in sorted(adapters.glob("*/*")):
            out.writestr(zipfile.ZipInfo(str(path.relative_to(adapters))), path.read_bytes(), zipfile.ZIP_DEFLATED, 9)
