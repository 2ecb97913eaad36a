"""Changes each key of each tiny model's config.json in turn, and records the logits that transformers 5 computes.

Usage: edits.py repositories.zip OUT.zip [MODEL…]

Each model is edited in the format that transformers 4 wrote, and in that of transformers 5. The keys are those of the
file, its config class and all other models. An edit is left out if transformers refuses it or has to invent weights.
If models are named, OUT.zip keeps what it has for the others.
"""

import copy
import json
import sys
import tempfile
import zipfile
from pathlib import Path

import torch
from transformers import AutoConfig, AutoModelForCausalLM, logging

ABSENT = object()
S, F = "sliding_attention", "full_attention"
YARN = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32}
# These values are tried for every model, besides those that follow from a key's present value.
VALUES = {
    "sliding_window": [3], "use_sliding_window": [True], "max_window_layers": [1], "sliding_window_pattern": [3],
    "hidden_act": ["gelu"], "hidden_activation": ["gelu"], "is_causal": [False], "use_bidirectional_attention": [True],
    "attn_logit_softcapping": [1.0], "final_logit_softcapping": [1.0], "query_pre_attn_scalar": [5],
    "embedding_multiplier": [2.0], "logits_scaling": [2.0], "rms_norm_eps": [0.01], "rope_local_base_freq": [50.0],
    "rope_theta": [50.0], "partial_rotary_factor": [0.5], "original_max_position_embeddings": [8],
    "attention_chunk_size": [4], "clip_qkv": [0.1], "per_layer_config": [{"1": {"rms_norm_eps": 0.5}}],
    "rope_scaling": [YARN, {"type": "linear", "factor": 3.0}, {"rope_type": "dynamic", "factor": 2.0}, {}],
}
ROPE_VALUES = {
    "factor": [3.0], "attention_factor": [1.5], "beta_fast": [1.5], "beta_slow": [0.1], "truncate": [False],
    "mscale": [0.5], "mscale_all_dim": [0.5], "rope_theta": [50.0], "partial_rotary_factor": [0.5],
    "rope_type": ["default", "linear", "yarn"], "original_max_position_embeddings": [8],
}


def others(value):
    match value:
        case bool():
            return [not value]
        case int():
            return [value + 1, value // 2, 0]
        case float():
            return [value * 1.5 + 0.25, 0.0]
        case list():
            return [value[::-1]]
    return []


def edits(config, more, path=()):
    """Yields the path of each key, with each new value."""
    for key in sorted(config.keys() | more.keys()):
        old = config.get(key, ABSENT)
        for new in [*more.get(key, []), *others(old), *([None, ABSENT] if key in config else [])]:
            if new != old:
                yield (*path, key), new
        if isinstance(old, dict):
            yield from edits(old, ROPE_VALUES if {"type", "rope_type"} & old.keys() else {}, (*path, key))


def edited(config, path, value):
    config = inner = copy.deepcopy(config)
    for key in path[:-1]:
        inner = inner[key]
    inner[path[-1]] = value
    if value is ABSENT:
        del inner[path[-1]]
    return config


def logits(directory, config, ids):
    (directory / "config.json").write_text(json.dumps(config))
    try:
        c = AutoConfig.from_pretrained(directory)
        if max(c.hidden_size, c.vocab_size, getattr(c, "intermediate_size", 0), 8 * c.num_hidden_layers) > 100:
            return None  # The default of a size cannot fit the weights, and loading would take long.
        model, report = AutoModelForCausalLM.from_pretrained(
            directory, config=c, dtype=torch.float32, attn_implementation="eager", output_loading_info=True
        )
        result = model(torch.tensor([ids]), use_cache=False)[0][0, -1]
    except Exception:  # noqa: BLE001 (an invalid config fails in many ways)
        return None
    if any(not key.endswith(".bias") for key in report["missing_keys"]) or not result.isfinite().all():
        return None
    return [round(x, 5) for x in result[:8].tolist()]


def record(directory):
    ids = json.loads((directory / "expected.json").read_text())["ids"]
    parsed, old = AutoConfig.from_pretrained(directory), json.loads((directory / "config.json").read_text())
    new, n = json.loads(parsed.to_json_string()), parsed.num_hidden_layers
    more = {key: others(value) for key, value in parsed.to_dict().items()} | VALUES
    more["layer_types"] = [[S] * n, [F] * n, [F, S, S, F][:n]]
    # Without its lists of layers, a file shows the effect of the keys from which transformers derives them.
    old = {key: value for key, value in old.items() if key not in ("layer_types", "no_rope_layers")}
    if "per_layer_config" in old:  # Gemma 4 was published with two keys for the sizes of its global layers.
        sizes = old.pop("per_layer_config").popitem()[1]
        old |= {"global_head_dim": sizes["head_dim"], "num_global_key_value_heads": sizes.get("num_key_value_heads")}
        old["layer_types"] = new["layer_types"]
    if "linear_attention" in new.get("layer_types", []):
        old["full_attention_interval"] = 2
    for config, values in (old, VALUES), (new, more):
        for path, value in edits(config, values):
            changed = edited(config, path, value)
            # Here transformers 5 applies rope_theta only to the global layers, unlike transformers 4 and llama.cpp.
            if directory.name == "olmo3" and config is old and path == ("rope_theta",):
                continue
            if result := logits(directory, changed, ids):
                yield json.dumps({"path": path, "config": changed, "logits": result}) + "\n"


if __name__ == "__main__":
    logging.set_verbosity(logging.CRITICAL)
    logging.disable_progress_bar()
    torch.set_num_threads(1)
    kept = {f.name: f.read_text() for f in zipfile.Path(sys.argv[2]).iterdir()} if sys.argv[3:] else {}
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[2], "w") as out, torch.no_grad():
        zipfile.ZipFile(sys.argv[1]).extractall(work)
        for directory in sorted(Path(work).iterdir()):
            text_only = "text_config" not in (directory / "config.json").read_text()
            if text_only and (directory / "expected.json").exists() and directory.name in (sys.argv[3:] or [directory.name]):
                kept[directory.name + ".jsonl"] = "".join(record(directory))
        for name, lines in sorted(kept.items()):
            out.writestr(zipfile.ZipInfo(name), lines, zipfile.ZIP_DEFLATED, 9)
