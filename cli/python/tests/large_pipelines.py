"""Generates images of 1,024 x 1,024 with the shapes of large pipelines on a null GPU: python large_pipelines.py CASE...

The cases are sdxl, on a GPU of 12 GB, and klein:int8, on one of 16 GB. Each prints the device memory, the stalls in a
denoising step, the quote of an image and its estimated time on some GPUs. The weights are zeros, as in
large_models.py.
"""

import os
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

import diffusers as D
import idlemesh
import torch
import transformers as T
from large_models import fill_sparsely, print_estimate
from pipelines import BETAS, clip_tokenizer, qwen_tokenizer, seeded
from processes import Mesh
from test_null_gpu import build_null_gpu, stalls_per_step


def empty(build, dtype):
    with torch.device("meta"):
        module = build().to(dtype)
    return fill_sparsely(module).eval()


def vae(kind=D.AutoencoderKL, **options):
    blocks = {"down_block_types": ["DownEncoderBlock2D"] * 4, "up_block_types": ["UpDecoderBlock2D"] * 4}
    return kind(**blocks, block_out_channels=[128, 256, 512, 512], layers_per_block=2, sample_size=1024, **options)


def clip(kind, width, layers, heads):
    sizes = {"hidden_size": width, "projection_dim": width, "intermediate_size": 4 * width}
    return kind(T.CLIPTextConfig(**sizes, num_hidden_layers=layers, num_attention_heads=heads))


def sdxl_unet():
    return D.UNet2DConditionModel(
        128,
        down_block_types=["DownBlock2D", "CrossAttnDownBlock2D", "CrossAttnDownBlock2D"],
        up_block_types=["CrossAttnUpBlock2D", "CrossAttnUpBlock2D", "UpBlock2D"],
        block_out_channels=[320, 640, 1280],
        transformer_layers_per_block=[1, 2, 10],
        attention_head_dim=[5, 10, 20],
        cross_attention_dim=2048,
        use_linear_projection=True,
        addition_embed_type="text_time",
        addition_time_embed_dim=256,
        projection_class_embeddings_input_dim=2816,
    )


def sdxl():
    builders = (
        vae,
        lambda: clip(T.CLIPTextModel, 768, 12, 12),
        lambda: clip(T.CLIPTextModelWithProjection, 1280, 32, 20),
    )
    networks = [empty(build, torch.float16) for build in builders]
    tokenizers, scheduler = [clip_tokenizer(77)] * 2, D.EulerDiscreteScheduler(**BETAS)
    return D.StableDiffusionXLPipeline(*networks, *tokenizers, empty(sdxl_unet, torch.float16), scheduler), 30, 12


def klein():
    """Is FLUX.2 klein 4B, whose text encoder is Qwen3-4B."""
    sizes = {"num_layers": 5, "num_single_layers": 20, "num_attention_heads": 24, "joint_attention_dim": 7680}
    widths = {"hidden_size": 2560, "intermediate_size": 9728, "head_dim": 128}
    config = T.Qwen3Config(**widths, num_hidden_layers=36, num_key_value_heads=8, tie_word_embeddings=True)
    builders = (
        lambda: vae(D.AutoencoderKLFlux2, latent_channels=32),
        lambda: T.Qwen3ForCausalLM(config),
        lambda: D.Flux2Transformer2DModel(**sizes, guidance_embeds=False),
    )
    decoder, encoder, transformer = (empty(build, torch.bfloat16) for build in builders)
    scheduler = D.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True)
    return D.Flux2KleinPipeline(scheduler, decoder, encoder, qwen_tokenizer(), transformer, is_distilled=True), 4, 16


def measure(name, directory):
    function, _, precision = name.partition(":")
    pipeline, steps, gibibytes = globals()[function]()
    launches = directory / "launches"
    launches.touch()
    flags = f"-DGIB={gibibytes}", "-DLARGE_DOWNLOAD_ENDS_UNIT=(12<<20)", f'-DLAUNCH_LOG="{launches}"'
    environment, log = build_null_gpu(directory, *flags)
    os.environ.update(environment, IDLEMESH_HOME=str(directory / "tenant"))
    with closing(Mesh(directory)) as mesh:
        # The driver would take a snapshot's download for the end of an image.
        node_flags = "--provider", "--device=cuda:0", "--snapshot-every=1h"
        mesh.create(*node_flags, *os.environ.get("GATEWAY_FLAGS", "").split())
        mesh.await_providers(1)
        # The driver's results are wrong, so they must not be checked.
        options = {"precision": precision or "float32", "compare": False, "audit": "none"}
        item = {"prompt": "a lighthouse", "height": 1024, "width": 1024, "num_inference_steps": steps}
        began = time.monotonic()
        counts = [steps] * 4 + [2 * steps]
        results = idlemesh.map(pipeline, [seeded(item | {"num_inference_steps": n}) for n in counts], **options)
        quote = results.quote
        print(f"{name}: traced and quoted in {time.monotonic() - began:.0f} s", flush=True)
        assert [image.size for image in results] == [(1024, 1024)] * len(counts)
        stalls, peak = stalls_per_step(log, counts)
        print(f"{name}: {peak / 1e9:.2f} GB on the device, {stalls} stalls a step; {quote}")
        print(f"{name}: {steps} steps take {quote.scaled(steps * len(counts) / sum(counts))}", flush=True)
        print_estimate(launches, 1)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as temporary:
            measure(name, Path(temporary))
