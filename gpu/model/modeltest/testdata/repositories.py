"""Writes tiny random models of each supported architecture, with the logits that transformers computes for them.

Usage: repositories.py repositories.zip

With transformers 5 it replaces Gemma 4, Qwen 3.5 and gpt-oss, and with transformers 4.57 the others, so that each has
the format in which its family was published.
"""

import io
import json
import shutil
import string
import sys
import tempfile
import zipfile
from pathlib import Path

import torch
import transformers
from safetensors.torch import save_file
from tokenizers import Regex, Tokenizer, decoders, models, processors
from tokenizers import pre_tokenizers as p
from transformers import AutoConfig, AutoModelForCausalLM, PreTrainedTokenizerFast

SIZES = {
    "hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2, "num_attention_heads": 2,
    "num_key_value_heads": 1, "vocab_size": 40, "max_position_embeddings": 128,
    "bos_token_id": 0, "eos_token_id": 1, "pad_token_id": 1,
}
GEMMA = {"head_dim": 16, "query_pre_attn_scalar": 16, "sliding_window": 5}
LLAMA3 = {
    "rope_type": "llama3", "factor": 8.0, "low_freq_factor": 1.0, "high_freq_factor": 4.0,
    "original_max_position_embeddings": 64,
}
LONGROPE = {"type": "longrope", "short_factor": [1.0] * 6, "long_factor": [1.0, 1.5, 2.0, 3.0, 4.0, 5.0]}
YARN = {
    "rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32, "mscale": 2.0, "mscale_all_dim": 1.0,
}
S, F = "sliding_attention", "full_attention"
MODELS = {
    "llama": {"rope_scaling": LLAMA3, "tie_word_embeddings": True},
    "mistral": {"sliding_window": 64, "head_dim": 32},
    "mixtral": {"num_local_experts": 3, "num_experts_per_tok": 2},
    "qwen2": {},
    "qwen3": {"head_dim": 32},
    "qwen3_moe": {
        "num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 16, "norm_topk_prob": True,
        "rope_scaling": {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32},
    },
    "gemma2": GEMMA | {"attn_logit_softcapping": 2.0, "final_logit_softcapping": 5.0},
    "gemma3_text": GEMMA | {"sliding_window_pattern": 2, "rope_scaling": {"rope_type": "linear", "factor": 8.0}},
    "phi3": {"rope_scaling": LONGROPE, "original_max_position_embeddings": 16, "partial_rotary_factor": 0.75},
    "gemma": {"head_dim": 16},
    "ministral": {"head_dim": 16, "sliding_window": 5, "layer_types": [F, S]},
    "smollm3": {"num_hidden_layers": 4},
    "granite": {
        "embedding_multiplier": 3.0, "attention_multiplier": 0.4, "residual_multiplier": 0.3, "logits_scaling": 0.8,
        "attention_bias": True, "mlp_bias": True,
    },
    "olmo2": {"num_attention_heads": 4, "num_key_value_heads": 2},
    "olmo3": {"sliding_window": 5, "layer_types": [S, F], "rope_theta": 5e5, "rope_scaling": YARN},
    # The part of a name after the hyphen only distinguishes models of one type.
    "phi3-window": {"sliding_window": 5, "num_attention_heads": 4, "num_key_value_heads": 2},
    "gemma3_text-aperiodic": GEMMA | {"num_hidden_layers": 4, "layer_types": [S, F, F, S], "query_pre_attn_scalar": 9},
    "qwen2-window": {"use_sliding_window": True, "sliding_window": 5, "max_window_layers": 1, "rope_scaling": YARN},
    "smollm3-window": {"use_sliding_window": True, "sliding_window": 5, "no_rope_layer_interval": 2},
}
GEMMA4 = {
    "head_dim": 8, "global_head_dim": 16, "sliding_window": 5, "layer_types": [S, F], "num_key_value_heads": 2,
    "hidden_size_per_layer_input": 0, "vocab_size_per_layer_input": 40, "final_logit_softcapping": 5.0,
}
SHARED = GEMMA4 | {
    "num_hidden_layers": 4, "layer_types": [S, F, S, F], "num_kv_shared_layers": 2, "use_double_wide_mlp": True,
    "hidden_size_per_layer_input": 8, "intermediate_size": 16,
}
VISION = {
    "hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 1, "head_dim": 8,
    "num_key_value_heads": 1, "patch_size": 2, "position_embedding_size": 4,
}
QWEN35 = {
    "head_dim": 16, "num_hidden_layers": 3, "full_attention_interval": 2, "linear_key_head_dim": 16,
    "linear_value_head_dim": 16, "linear_num_key_heads": 2, "linear_num_value_heads": 6,
}
QWEN35_MOE = QWEN35 | {
    "num_hidden_layers": 2, "linear_num_value_heads": 2, "num_experts": 3, "num_experts_per_tok": 2,
    "moe_intermediate_size": 16, "shared_expert_intermediate_size": 24,
}
QWEN_VISION = {
    "depth": 1, "hidden_size": 8, "intermediate_size": 8, "num_heads": 1, "patch_size": 2, "out_hidden_size": 32,
    "num_position_embeddings": 4,
}
if int(transformers.__version__.split(".")[0]) >= 5:
    MODELS = {
        "gemma4": {"text_config": SIZES | SHARED | {"use_bidirectional_attention": "vision"}, "vision_config": VISION},
        "gemma4_text": GEMMA4 | {"attention_k_eq_v": True, "num_global_key_value_heads": 1},
        "gemma4_text-shared": SHARED,
        "gemma4_text-experts": GEMMA4 | {
            "enable_moe_block": True, "num_experts": 3, "top_k_experts": 2, "moe_intermediate_size": 32,
            "intermediate_size": 16,
        },
        "qwen3_5_text": QWEN35,
        "qwen3_5_moe_text": QWEN35_MOE,
        "qwen3_5_moe": {"text_config": SIZES | QWEN35_MOE, "vision_config": QWEN_VISION},
        "gpt_oss": {
            "head_dim": 16, "sliding_window": 5, "intermediate_size": 64, "num_local_experts": 3,
            "num_experts_per_tok": 2,
        },
    }
WORDS = (
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}%s| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+"
)
TEMPLATE = (
    "{% for m in messages %}{{ m.role + '\n' + m.content + eos_token + '\n' }}{% endfor %}"
    "{% if add_generation_prompt %}{{ 'assistant\n' }}{% endif %}"
)
TEXT = "the tenant pays the provider\n"


def make_tokenizer(family):
    """Returns a tiny tokenizer in the style of Llama 3 for that family, and in the style of Qwen for the others."""
    llama = family == "llama"
    tokens = ["<s>", "</s>", "Ġ", "Ċ", *string.ascii_lowercase, "th", "the", "Ġp"]
    merges = [("t", "h"), ("th", "e"), ("Ġ", "p")]
    t = Tokenizer(models.BPE({token: i for i, token in enumerate(tokens)}, merges, ignore_merges=llama))
    words = Regex(WORDS % ("{1,3}" if llama else ""))
    t.pre_tokenizer = p.Sequence([p.Split(words, "isolated"), p.ByteLevel(False, use_regex=False)])
    t.decoder = decoders.ByteLevel()
    if llama:
        t.post_processor = processors.TemplateProcessing("<s> $A", special_tokens=[("<s>", 0)])
    return PreTrainedTokenizerFast(tokenizer_object=t, bos_token="<s>", eos_token="</s>", chat_template=TEMPLATE)


def replace_weights(directory, weights):
    for path in directory.glob("model*"):
        path.unlink()
    save_file(weights, directory / "model.safetensors")


def save_mxfp4(model, original):
    """Writes a copy of a model with random experts in MXFP4, and one with what transformers unpacks those to."""
    from transformers.integrations.mxfp4 import convert_moe_packed_tensors

    packed, unpacked = model.state_dict(), model.state_dict()
    for name in [name for name in packed if name.endswith("_proj")]:
        experts, inputs, outputs = packed.pop(name).shape
        scales = torch.randint(120, 124, (experts, outputs, inputs // 32), dtype=torch.uint8)
        blocks = torch.randint(256, (331,), dtype=torch.uint8).repeat(99)[: 16 * scales.numel()].view(*scales.shape, 16)
        packed |= {name + "_blocks": blocks.clone(), name + "_scales": scales}
        unpacked[name] = convert_moe_packed_tensors(blocks, scales)
    for suffix, weights in ("unpacked", unpacked), ("mxfp4", packed):
        directory = original.with_name(f"{original.name}-{suffix}")
        shutil.copytree(original, directory, ignore=shutil.ignore_patterns("expected.json"), dirs_exist_ok=True)
        replace_weights(directory, weights)
    config = json.loads((original / "config.json").read_text()) | {"quantization_config": {"quant_method": "mxfp4"}}
    (directory / "config.json").write_text(json.dumps(config))


def save(family, directory):
    torch.manual_seed(1)
    multimodal = "text_config" in MODELS[family]
    config = AutoConfig.for_model(family.split("-")[0], **({} if multimodal else SIZES) | MODELS[family])
    auto = transformers.AutoModelForImageTextToText if multimodal else AutoModelForCausalLM
    model = auto.from_config(config, attn_implementation="eager")
    offset = "gemma" in family and "gemma4" not in family  # These norms add one to their weights.
    for name, weight in model.named_parameters():
        # A few levels are exact in BF16, and compress well.
        weight.data = torch.randint_like(weight, -2, 3) / 8 + (weight.ndim == 1 and "bias" not in name and not offset)
        if name.endswith(("A_log", "dt_bias")):  # A state then lasts for tens of tokens.
            weight.data = 4 * weight.data - (5 if "A_log" in name else 2)
        elif "qwen3_5" in family and name.endswith("norm.weight") and "linear_attn" not in name:
            weight.data -= 1
        elif family == "gpt_oss" and name.endswith("_proj"):  # Some activations then reach their limit.
            weight.data *= 4 if "gate_up" in name else 1 / 16
    for name, buffer in model.named_buffers():
        if name.endswith("layer_scalar"):
            buffer.fill_(0.75)
    tokenizer = make_tokenizer(family)
    text = TEXT * (4 if "qwen3_5" in family else 1)  # transformers runs the delta rule in chunks of 64 tokens.
    ids = tokenizer(text).input_ids
    logits = [round(x, 5) for x in model(torch.tensor([ids])).logits[0, -1].tolist()]
    model.to(torch.bfloat16).save_pretrained(directory, max_shard_size="30KB")
    if family == "qwen3_5_moe":  # It was published with stacked experts.
        replace_weights(directory, model.state_dict())
    tokenizer.save_pretrained(directory)
    (directory / "expected.json").write_text(json.dumps({"text": text, "ids": ids, "logits": logits}))
    if family == "gpt_oss":
        save_mxfp4(model, directory)


if __name__ == "__main__":
    previous = zipfile.ZipFile(io.BytesIO(Path(sys.argv[1]).read_bytes()))
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[1], "w") as out:
        previous.extractall(work, [name for name in previous.namelist() if name.split("/")[0] not in MODELS])
        for family in MODELS:
            save(family, Path(work, family))
        for path in sorted(Path(work).glob("*/*")):
            out.writestr(zipfile.ZipInfo(str(path.relative_to(work))), path.read_bytes(), zipfile.ZIP_DEFLATED, 9)
