"""Builds small, randomly initialised models of timm, transformers and diffusers.

Each source lists names, and builds a model and a function that makes its batches. Either may fail for a name whose
configuration does not shrink in the general way.
"""

import contextlib
import inspect
import re

import diffusers
import timm
import torch
import transformers
from transformers.models.auto import modeling_auto

MAX_PARAMETERS = 12_000_000
VOCABULARY, TOKENS, CLASSES = 128, 16, 4

# These attributes of a transformers configuration get small values.
SIZES = {
    "vocab_size|.*_vocab_size|vocab_size_.*": VOCABULARY,
    "hidden_size|d_model|n_embd|dim|emb_dim|embedding_size|embedding_dim|output_hidden_size|mamba_d_ssm": 64,
    ".*intermediate_size.*|.*ffn_dim|d_ff|dff|d_inner|n_inner|hidden_dim|ffn_hidden_size": 64,
    "num_hidden_layers|n_layers?|num_layers|(en|de)coder_layers|num_(en|de)coder_layers": 4,
    "num_attention_heads|n_heads?|num_heads|.*coder_attention_heads|num_key_value_heads|num_kv_heads": 4,
    "linear_num_(key|value)_heads": 4,
    "head_dim|d_kv|d_head|v_head_dim|linear_(key|value)_head_dim|(kv|q)_lora_rank|rotary_dim": 16,
    "qk_(rope|nope)_head_dim": 8,
    "num_experts|num_local_experts|n_routed_experts|moe_num_experts": 4,
    "num_experts_per_tok|moe_topk|moe_k|top_k_experts": 2,
    "n_group|topk_group|first_k_dense_replace": 1,
    "image_size": 64,
}
RANDOM = re.compile(r"drop|jitter|noise|mask_(time|feature)_prob")
EXPERTS = re.compile(r"num_experts|num_local_experts|n_routed_experts")


def check_size(build):
    with torch.device("meta"):
        count = sum(p.numel() for p in build().parameters())
    if count > MAX_PARAMETERS:
        raise ValueError(f"{count:,} parameters")
    return build()


def timm_families():
    return timm.list_modules()


def timm_model(family):
    """Builds the first model of a family that is small enough, and tries those with diminutive names first."""
    diminutive = re.compile(r"test|atto|femto|pico|nano|micro|mini|tiny|xxs|xs|_[tsb]?0|_t$|_ti|small|18")
    for name in sorted(timm.list_models(module=family), key=lambda name: not diminutive.search(name))[:6]:
        try:
            model = check_size(lambda name=name: timm.create_model(name, num_classes=CLASSES))
        except ValueError:
            continue
        shape = model.pretrained_cfg["input_size"]
        if not model.pretrained_cfg.get("fixed_input_size"):
            shape = shape[0], 96, 96
        shape = 8 if normalises_single_values(model, shape) else 2, *shape
        return name, model, lambda shape=shape: {"x": torch.randn(shape)}
    raise ValueError("no small model")


def normalises_single_values(model, shape):
    """Reports whether a batch norm gets one value of each image for a channel, as in ReXNet's squeeze and excitation.

    With two images such a layer is nearly a step function, and PyTorch's own float32 is then far from its float64.
    """
    sizes = []
    norms = [module for module in model.modules() if isinstance(module, torch.nn.modules.batchnorm._BatchNorm)]
    with contextlib.ExitStack() as hooks, torch.no_grad():
        for norm in norms:
            hooks.enter_context(norm.register_forward_pre_hook(lambda _, args: sizes.append(args[0][:, 0].numel())))
        model.eval()(torch.zeros(1, *shape))
    return 1 in sizes


def small_settings(config):
    """Returns the arguments that shrink a configuration, and turn off what is random."""
    settings = {}
    for key, value in config.to_dict().items():
        if isinstance(own := getattr(config, key, None), transformers.PretrainedConfig):
            settings[key] = {"model_type": own.model_type, **small_settings(own)}
        elif isinstance(value, float) and RANDOM.search(key):
            settings[key] = 0.0
        elif type(value) is int and key.endswith("_token_id"):
            settings[key] = min(value, 2)
        elif type(value) is int:
            for pattern, size in SIZES.items():
                if re.fullmatch(pattern, key):
                    settings[key] = min(value, size)
        elif key == "conv_dim":
            settings[key] = [32] * len(value)
        elif key == "use_cache":
            settings[key] = False
    return settings


def tokens():
    ids, mask = torch.randint(3, VOCABULARY, (2, TOKENS)), torch.ones(2, TOKENS, dtype=torch.long)
    mask[1, -3:] = 0
    return {"input_ids": ids, "attention_mask": mask, "labels": ids.masked_fill(mask == 0, -100)}


def classified_input(model):
    """Returns a batch of images or sounds, in the form that a model names."""
    config = model.config
    if model.main_input_name == "pixel_values":
        size = getattr(config, "image_size", 64)
        shape = [3, size, size] if isinstance(size, int) else [3, *size]
    elif hasattr(config, "max_source_positions") and hasattr(config, "num_mel_bins"):
        shape = [config.num_mel_bins, 2 * config.max_source_positions]
    elif hasattr(config, "num_mel_bins"):
        shape = [config.max_length, config.num_mel_bins]
    elif hasattr(config, "feature_projection_input_dim"):
        shape = [24, config.feature_projection_input_dim]
    else:
        shape = [4000]
    return {model.main_input_name: torch.randn(2, *shape), "labels": torch.randint(2, (2,))}


def transformers_source(mapping, batch, experts=False):
    classes = getattr(modeling_auto, f"MODEL_FOR_{mapping}_MAPPING_NAMES")

    def build(kind):
        default = transformers.AutoConfig.for_model(kind)
        if experts != any(EXPERTS.fullmatch(key) and value for key, value in default.to_dict().items()):
            raise ValueError("the model belongs to another group")
        name = classes[kind] if isinstance(classes[kind], str) else classes[kind][0]
        config = type(default)(**small_settings(default))
        model = check_size(lambda: getattr(transformers, name)(config))
        return name, model, lambda: batch(model)

    return lambda: list(classes), build


def _unet_blocks(down, up, **more):
    return {"down_block_types": down, "up_block_types": up, "block_out_channels": (32, 32), **more}


_HEADS = {"num_attention_heads": 2, "attention_head_dim": 16, "num_layers": 2}
_IMAGE, _VIDEO, _TEXT = (2, 4, 8, 8), (2, 4, 3, 8, 8), (2, 6, 32)
_CROSS = {"cross_attention_dim": 32, "layers_per_block": 1}

# diffusers has no common form of configuration. Each entry has a class's arguments, and the shapes of its inputs.
DIFFUSERS = {
    "UNet1DModel": (
        _unet_blocks(
            ("DownBlock1D", "AttnDownBlock1D"), ("AttnUpBlock1D", "UpBlock1D"), in_channels=32, out_channels=32
        ),
        {"sample": (2, 32, 64)},
    ),
    "UNet2DModel": (
        _unet_blocks(("DownBlock2D", "AttnDownBlock2D"), ("AttnUpBlock2D", "UpBlock2D"), in_channels=4),
        {"sample": _IMAGE},
    ),
    "UNet2DConditionModel": (
        _unet_blocks(("CrossAttnDownBlock2D", "DownBlock2D"), ("UpBlock2D", "CrossAttnUpBlock2D"), **_CROSS),
        {"sample": _IMAGE, "encoder_hidden_states": _TEXT},
    ),
    "UNet3DConditionModel": (
        _unet_blocks(
            ("CrossAttnDownBlock3D", "DownBlock3D"), ("UpBlock3D", "CrossAttnUpBlock3D"), attention_head_dim=8, **_CROSS
        ),
        {"sample": _VIDEO, "encoder_hidden_states": _TEXT},
    ),
    "AutoencoderKL": (_unet_blocks(("DownEncoderBlock2D",) * 2, ("UpDecoderBlock2D",) * 2), {"sample": (2, 3, 16, 16)}),
    "VQModel": (_unet_blocks(("DownEncoderBlock2D",) * 2, ("UpDecoderBlock2D",) * 2), {"sample": (2, 3, 16, 16)}),
    "AutoencoderTiny": ({}, {"sample": (2, 3, 32, 32)}),
    "AutoencoderOobleck": (
        {"encoder_hidden_size": 16, "decoder_channels": 16, "decoder_input_channels": 8}
        | {"downsampling_ratios": [2, 4], "channel_multiples": [1, 2]},
        {"sample": (2, 2, 256)},
    ),
    "AutoencoderKLWan": ({"base_dim": 8, "z_dim": 4, "num_res_blocks": 1}, {"sample": (1, 3, 5, 16, 16)}),
    "PixArtTransformer2DModel": (
        {**_HEADS, "sample_size": 8, "cross_attention_dim": 32, "caption_channels": 32},
        {"hidden_states": _IMAGE, "encoder_hidden_states": _TEXT},
    ),
    "SD3Transformer2DModel": (
        {**_HEADS, "sample_size": 8, "in_channels": 4, "joint_attention_dim": 32}
        | {"caption_projection_dim": 32, "pooled_projection_dim": 32},
        {"hidden_states": _IMAGE, "encoder_hidden_states": _TEXT, "pooled_projections": (2, 32)},
    ),
    "FluxTransformer2DModel": (
        {**_HEADS, "num_single_layers": 1, "in_channels": 4, "joint_attention_dim": 32}
        | {"pooled_projection_dim": 32, "axes_dims_rope": (4, 4, 8)},
        {"hidden_states": (2, 16, 4), "encoder_hidden_states": _TEXT, "pooled_projections": (2, 32)}
        | {"img_ids": (16, 3), "txt_ids": (6, 3)},
    ),
    "SanaTransformer2DModel": (
        {**_HEADS, "in_channels": 4, "sample_size": 8, "num_cross_attention_heads": 2}
        | {"cross_attention_head_dim": 16, "cross_attention_dim": 32, "caption_channels": 32},
        {"hidden_states": _IMAGE, "encoder_hidden_states": _TEXT},
    ),
    "WanTransformer3DModel": (
        {**_HEADS, "in_channels": 4, "text_dim": 32, "ffn_dim": 64},
        {"hidden_states": _VIDEO, "encoder_hidden_states": _TEXT},
    ),
    "CogVideoXTransformer3DModel": (
        {**_HEADS, "in_channels": 4, "text_embed_dim": 32, "max_text_seq_length": 6}
        | {"sample_width": 8, "sample_height": 8, "sample_frames": 9},
        {"hidden_states": (2, 3, 4, 8, 8), "encoder_hidden_states": _TEXT},
    ),
}


def diffusers_model(name):
    settings, shapes = DIFFUSERS[name]
    model = check_size(lambda: getattr(diffusers, name)(**settings))
    is_timed = "timestep" in inspect.signature(model.forward).parameters

    def batch():
        inputs = {key: torch.randn(shape) for key, shape in shapes.items()}
        return inputs | ({"timestep": torch.randint(1000, (2,))} if is_timed else {})

    return name, model, batch


# Each group has its share of 40 draws, a function that lists names, and one that builds a model from a name.
GROUPS = {
    "timm": (12, timm_families, timm_model),
    "causal": (7, *transformers_source("CAUSAL_LM", lambda _: tokens())),
    "experts": (4, *transformers_source("CAUSAL_LM", lambda _: tokens(), experts=True)),
    "masked": (3, *transformers_source("MASKED_LM", lambda _: tokens())),
    "seq2seq": (2, *transformers_source("SEQ_TO_SEQ_CAUSAL_LM", lambda _: tokens())),
    "vision": (3, *transformers_source("IMAGE_CLASSIFICATION", classified_input)),
    "audio": (4, *transformers_source("AUDIO_CLASSIFICATION", classified_input)),
    "diffusers": (5, lambda: list(DIFFUSERS), diffusers_model),
}
