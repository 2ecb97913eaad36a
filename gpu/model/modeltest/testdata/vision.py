"""Writes tiny random vision-language models, with what transformers 5 computes for a chat with two images.

Usage: vision.py vision.zip
"""

import json
import string
import sys
import tempfile
import zipfile
from pathlib import Path

import numpy
import torch
import transformers as tf
from PIL import Image
from tokenizers import Tokenizer, decoders, models, pre_tokenizers

S, F = "sliding_attention", "full_attention"
TEXT = {
    "hidden_size": 32, "intermediate_size": 16, "num_hidden_layers": 2, "num_attention_heads": 2, "head_dim": 16,
    "num_key_value_heads": 1, "vocab_size": 48, "max_position_embeddings": 512, "pad_token_id": 2, "eos_token_id": 1,
}
VISION = {"hidden_size": 16, "intermediate_size": 20, "patch_size": 2}
LAYERS = {"num_hidden_layers": 2, "num_attention_heads": 2}
WINDOW = {"sliding_window": 11, "layer_types": [S, F, S], "num_hidden_layers": 3}
GEMMA4_TEXT = TEXT | WINDOW | {
    "global_head_dim": 16, "vocab_size_per_layer_input": 48, "layer_types": [F, S, F], "hidden_size_per_layer_input": 0,
}
GEMMA4_VISION = VISION | LAYERS | {"head_dim": 8, "num_key_value_heads": 1, "position_embedding_size": 210}
GEMMA4_TOKENS = {"image_token_id": 3, "boi_token_id": 4, "eoi_token_id": 5}
MODELS = {
    "idefics3": {
        "text_config": TEXT, "vision_config": VISION | LAYERS | {"image_size": 16, "hidden_size": 32},
        "image_token_id": 3,
    },
    "gemma3": {
        "text_config": TEXT | WINDOW | {"query_pre_attn_scalar": 16, "final_logit_softcapping": 5.0},
        "vision_config": VISION | LAYERS | {"image_size": 20}, "mm_tokens_per_image": 25,
        "image_token_index": 3, "boi_token_index": 4, "eoi_token_index": 5,
    },
    "gemma4": GEMMA4_TOKENS | {
        "text_config": GEMMA4_TEXT | {"use_bidirectional_attention": "vision"},
        "vision_config": GEMMA4_VISION | {"standardize": True},
    },
    "gemma4-causal": GEMMA4_TOKENS | {
        "text_config": GEMMA4_TEXT | {"hidden_size_per_layer_input": 8},
        "vision_config": GEMMA4_VISION | {"use_clipped_linears": True},
    },
    "qwen3_5": {
        "text_config": TEXT | {
            "num_hidden_layers": 4, "layer_types": ["linear_attention", F] * 2, "head_dim": 32,
            "linear_key_head_dim": 16, "linear_value_head_dim": 16, "linear_num_key_heads": 1,
            "linear_num_value_heads": 2,
            "rope_parameters": {
                "rope_type": "default", "rope_theta": 100.0, "partial_rotary_factor": 0.5, "mrope_section": [4, 3, 1],
                "mrope_interleaved": True,
            },
        },
        "vision_config": VISION | {"depth": 2, "num_heads": 2, "out_hidden_size": 32, "num_position_embeddings": 25},
        "image_token_id": 3, "vision_start_token_id": 4, "vision_end_token_id": 5,
    },
}
TEMPLATE = (
    "{% for m in messages %}{{ m.role + '\n' }}{% for p in m.content %}"
    "{{ 'IMAGE' if p.type == 'image' else p.text }}{% endfor %}{{ '\n' }}{% endfor %}{{ 'assistant\n' }}"
)
CONTENT = [
    {"type": "text", "text": "the tenant shows"}, {"type": "image"}, {"type": "text", "text": "and"}, {"type": "image"},
    {"type": "text", "text": "to the provider"},
]


def make_processor(kind):
    special = ["<s>", "</s>", "<pad>", "<image>", "<boi>", "<eoi>", "<fake_token_around_image>", "<global-img>"]
    special += ["<end_of_utterance>", "<|video|>"] + [f"<row_{r}_col_{c}>" for r in (1, 2, 3) for c in (1, 2, 3)]
    tokens = [*special, "Ġ", "Ċ", *string.ascii_lowercase, "ĊĊ"]
    t = Tokenizer(models.BPE({token: i for i, token in enumerate(tokens)}, [("Ċ", "Ċ")]))
    t.pre_tokenizer, t.decoder = pre_tokenizers.ByteLevel(False), decoders.ByteLevel()
    t.add_special_tokens(special)
    named = {"image_token": "<image>", "boi_token": "<boi>", "eoi_token": "<eoi>"}
    named |= dict.fromkeys(["audio_token", "boa_token", "eoa_token", "video_token"], "<|video|>")
    placeholder = {"gemma3": "<boi>", "qwen3_5": "<boi><image><eoi>"}.get(kind, "<image>")
    common = {
        "tokenizer": tf.PreTrainedTokenizerFast(
            tokenizer_object=t, bos_token="<s>", eos_token="</s>", pad_token="<pad>", extra_special_tokens=named
        ),
        "chat_template": TEMPLATE.replace("IMAGE", placeholder),
    }
    if kind == "idefics3":
        images = tf.Idefics3ImageProcessorPil(size={"longest_edge": 40}, max_image_size={"longest_edge": 16})
        return tf.Idefics3Processor(images, image_seq_len=16, **common)
    if kind == "gemma3":
        images = tf.Gemma3ImageProcessorPil(size={"height": 20, "width": 20})
        return tf.Gemma3Processor(images, image_seq_length=25, **common)
    if kind == "gemma4":
        images = tf.Gemma4ImageProcessorPil(patch_size=2, max_soft_tokens=70)
        audio, video = tf.Gemma4AudioFeatureExtractor(), tf.Gemma4VideoProcessor()
        return tf.Gemma4Processor(audio, images, video_processor=video, **common)
    images = tf.Qwen2VLImageProcessorPil(patch_size=2, size={"shortest_edge": 300, "longest_edge": 1200})
    return tf.Qwen3VLProcessor(images, video_processor=tf.Qwen3VLVideoProcessor(), **common)


def pattern(width, height):
    """Returns the pixels of modeltest.Pattern."""
    y, x, colour = numpy.indices((height, width, 3))
    return Image.fromarray(((x * x // 3 + y * (7 + 5 * colour) + x * y // 4 + 90 * colour) % 256).astype("uint8"))


def save(name, directory):
    torch.manual_seed(1)
    kind = name.split("-")[0]
    config = tf.AutoConfig.for_model(kind, **json.loads(json.dumps(MODELS[name])))
    model = tf.AutoModelForImageTextToText.from_config(config, attn_implementation="eager").eval()
    for key, weight in model.state_dict().items():
        # A few levels are exact in BF16, and compress well. Norms stay close to their initial weights.
        noise = torch.randint_like(weight, -2, 3) / 8
        if key.endswith(("_min", "_max")):
            weight.copy_(noise + (1.5 if key.endswith("_max") else -1.5))
        else:
            weight.copy_(noise + (bool((weight == 1).all()) and weight.ndim == 1))
    processor, messages = make_processor(kind), [{"role": "user", "content": CONTENT}]
    images = [pattern(83, 47), pattern(9, 21)]
    inputs = processor(text=[processor.apply_chat_template(messages)], images=[images], return_tensors="pt")
    out = model.generate(
        **inputs, do_sample=False, max_new_tokens=4, suppress_tokens=list(range(19)), output_logits=True,
        return_dict_in_generate=True,
    )
    length = inputs.input_ids.shape[1]
    expected = {
        "messages": messages, "prompt": length, "tokens": out.sequences[0, length:].tolist(),
        "logits": [[round(x, 5) for x in row[0].tolist()] for row in out.logits],
    }
    model.to(torch.bfloat16).save_pretrained(directory)
    processor.save_pretrained(directory)
    (directory / "expected.json").write_text(json.dumps(expected))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[1], "w") as archive:
        for name in MODELS:
            save(name, Path(work, name))
        for path in sorted(Path(work).glob("*/*")):
            archive.writestr(zipfile.ZipInfo(str(path.relative_to(work))), path.read_bytes(), zipfile.ZIP_DEFLATED, 9)
