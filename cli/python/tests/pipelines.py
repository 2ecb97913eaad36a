"""Pipelines of diffusers with small random weights, and the means to compare their images."""

import diffusers as D
import numpy as np
import torch
import transformers as T
from tokenizers.pre_tokenizers import ByteLevel

WIDTH = 32  # of every text encoder
TOLERANCE = 2  # of 255
BYTES = sorted(ByteLevel.alphabet())
BETAS = {"beta_start": 0.00085, "beta_end": 0.012, "beta_schedule": "scaled_linear", "steps_offset": 1}


def numbered(tokens):
    return {token: i for i, token in enumerate(tokens)}


def clip_tokenizer(length=24):
    merges = [("r", "e"), ("re", "d</w>"), ("o", "n</w>")]
    tokens = [*BYTES, *(x + "</w>" for x in BYTES), *map("".join, merges), "<|startoftext|>", "<|endoftext|>"]
    return T.CLIPTokenizer(vocab=numbered(tokens), merges=merges, model_max_length=length)


def t5_tokenizer():
    pieces = ["<pad>", "</s>", "<unk>", "▁", "▁red", "▁a", *map(chr, range(33, 127))]
    return T.T5Tokenizer(vocab=[(piece, -1.0) for piece in pieces], extra_ids=0)


def qwen_tokenizer():
    tokenizer = T.Qwen2Tokenizer(vocab=numbered([*BYTES, "re", "<|endoftext|>"]), merges=[("r", "e")])
    tokenizer.add_special_tokens({"additional_special_tokens": ["<|im_start|>", "<|im_end|>"]})
    tokenizer.chat_template = "<|im_start|>user\n{{ messages[0].content }}<|im_end|>\n<|im_start|>assistant\n"
    return tokenizer


def clip(kind=T.CLIPTextModel):
    size = len(clip_tokenizer())
    sizes = {"hidden_size": WIDTH, "projection_dim": WIDTH, "intermediate_size": 48, "num_attention_heads": 4}
    tokens = {"vocab_size": size, "bos_token_id": size - 2, "eos_token_id": size - 1, "pad_token_id": size - 1}
    return kind(T.CLIPTextConfig(**sizes, **tokens, num_hidden_layers=2)).eval()


def t5(width=WIDTH):
    config = T.T5Config(vocab_size=100, d_model=width, d_kv=8, d_ff=48, num_layers=2, num_heads=4)
    return T.T5EncoderModel(config).eval()


def vae(kind=D.AutoencoderKL, **options):
    blocks = {"down_block_types": ["DownEncoderBlock2D"] * 2, "up_block_types": ["UpDecoderBlock2D"] * 2}
    sizes = {"block_out_channels": [8, 16], "layers_per_block": 1, "norm_num_groups": 4, "latent_channels": 4}
    return kind(**blocks, **sizes | options).eval()


def unet(**options):
    blocks = {
        "down_block_types": ["DownBlock2D", "CrossAttnDownBlock2D"],
        "up_block_types": ["CrossAttnUpBlock2D", "UpBlock2D"],
    }
    sizes = {"sample_size": 16, "block_out_channels": [32, 64], "layers_per_block": 1, "cross_attention_dim": WIDTH}
    return D.UNet2DConditionModel(**blocks, **sizes | options).eval()


def stable_diffusion(scheduler=None, kind=D.StableDiffusionPipeline, safety_checker=None):
    scheduler = scheduler or D.DDIMScheduler(**BETAS, clip_sample=False)
    extractor = safety_checker and T.CLIPImageProcessor(size={"shortest_edge": 24}, crop_size=24)
    parts = vae(sample_size=32), clip(), clip_tokenizer(), unet(), scheduler, safety_checker, extractor
    return kind(*parts, requires_safety_checker=False)


def sdxl():
    added = {"addition_embed_type": "text_time", "addition_time_embed_dim": 8}
    denoiser = unet(
        **added, projection_class_embeddings_input_dim=80, cross_attention_dim=2 * WIDTH, use_linear_projection=True
    )
    encoders, tokenizers = (clip(), clip(T.CLIPTextModelWithProjection)), (clip_tokenizer(), clip_tokenizer())
    return D.StableDiffusionXLPipeline(vae(), *encoders, *tokenizers, denoiser, D.EulerDiscreteScheduler(**BETAS))


def sd3():
    sizes = {"num_layers": 2, "attention_head_dim": 8, "num_attention_heads": 4, "caption_projection_dim": 32}
    texts = {"joint_attention_dim": 2 * WIDTH, "pooled_projection_dim": 2 * WIDTH}
    transformer = D.SD3Transformer2DModel(16, in_channels=4, out_channels=4, qk_norm="rms_norm", **sizes, **texts)
    clips = [part for _ in range(2) for part in (clip(T.CLIPTextModelWithProjection), clip_tokenizer())]
    scheduler = D.FlowMatchEulerDiscreteScheduler(shift=3)
    return D.StableDiffusion3Pipeline(
        transformer.eval(), scheduler, vae(shift_factor=0.06, scaling_factor=1.5), *clips, t5(2 * WIDTH), t5_tokenizer()
    )


FLUX_SIZES = {"in_channels": 16, "num_layers": 1, "num_single_layers": 2, "attention_head_dim": 16}


def flux():
    texts = {"joint_attention_dim": WIDTH, "pooled_projection_dim": WIDTH}
    transformer = D.FluxTransformer2DModel(
        **FLUX_SIZES, **texts, num_attention_heads=2, axes_dims_rope=(4, 4, 8), guidance_embeds=True
    )
    scheduler = D.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True)
    encoders = clip(), clip_tokenizer(), t5(), t5_tokenizer()
    return D.FluxPipeline(scheduler, vae(shift_factor=0.1, scaling_factor=0.4), *encoders, transformer.eval())


def flux2_klein():
    heads = {"num_attention_heads": 2, "axes_dims_rope": [4] * 4}
    transformer = D.Flux2Transformer2DModel(**FLUX_SIZES, **heads, joint_attention_dim=2 * WIDTH, guidance_embeds=False)
    for name, parameter in transformer.named_parameters():
        if "modulation" in name:  # The gates of a random model would let almost nothing of the prompt through.
            parameter.data *= 20
    sizes = {"hidden_size": WIDTH, "intermediate_size": 48, "num_attention_heads": 4, "num_key_value_heads": 2}
    encoder = T.Qwen3ForCausalLM(T.Qwen3Config(vocab_size=260, head_dim=8, num_hidden_layers=3, **sizes))
    scheduler = D.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True)
    parts = vae(D.AutoencoderKLFlux2), encoder.eval(), qwen_tokenizer(), transformer.eval()
    return D.Flux2KleinPipeline(scheduler, *parts)


def pixart():
    """Is the one family here that turns its prompts into lower case."""
    sizes = {"num_layers": 2, "attention_head_dim": 8, "num_attention_heads": 3, "cross_attention_dim": 24}
    transformer = D.PixArtTransformer2DModel(sample_size=16, caption_channels=WIDTH, **sizes)
    return D.PixArtSigmaPipeline(t5_tokenizer(), t5(), vae(), transformer.eval(), D.DPMSolverMultistepScheduler())


def dpm_solver():
    return stable_diffusion(D.DPMSolverMultistepScheduler(**BETAS))


SIZE = {"height": 32, "width": 48}
# Each family has the arguments that suit its small networks.
FAMILIES = {
    stable_diffusion: SIZE,
    dpm_solver: SIZE,
    sdxl: SIZE,
    sd3: SIZE | {"max_sequence_length": 16},
    flux: SIZE | {"max_sequence_length": 16},
    pixart: SIZE | {"max_sequence_length": 32, "use_resolution_binning": False, "clean_caption": False},
    flux2_klein: SIZE | {"max_sequence_length": 48, "text_encoder_out_layers": (1, 2)},
}


def seeded(item, seed=7):
    return item | {"generator": torch.Generator().manual_seed(seed)}


def eager(pipeline, item, seed=7):
    pipeline.set_progress_bar_config(disable=True)
    return pipeline(**seeded(item, seed)).images[0]


def distance(a, b):
    """Returns the largest difference between the pixels of two images."""
    assert (a.size, a.mode) == (b.size, b.mode)
    return int(np.abs(np.array(a, int) - np.array(b, int)).max())
