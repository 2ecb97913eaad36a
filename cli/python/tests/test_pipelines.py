"""Generates images with map, and compares them with those of diffusers."""

import diffusers as D
import idlemesh
import peft
import pytest
import torch
import transformers as T
from diffusers.pipelines.stable_diffusion import StableDiffusionSafetyChecker
from eager import billed_flop
from idlemesh._inference.pipelines import components, scripts, tracing
from pipelines import BETAS, FAMILIES, SIZE, TOLERANCE, distance, eager, sdxl, seeded, stable_diffusion, unet

ITEM = SIZE | {"prompt": "a red fox on a hill", "num_inference_steps": 4}


def generate(pipeline, items, **options):
    return list(idlemesh.map(pipeline, map(seeded, items), audit="none", **options))


def check(pipeline, *items, **options):
    images = generate(pipeline, items, **options)
    distances = [distance(got, eager(pipeline, item)) for got, item in zip(images, items, strict=True)]
    assert max(distances) <= TOLERANCE
    return images


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.campaign("pytorch")
def test_images_equal_those_of_diffusers(family):
    item = ITEM | FAMILIES[family]
    first, second = check(family(), item, item | {"prompt": "Blue whales", "guidance_scale": 4.5}, compare=False)
    assert distance(first, second) > 2 * TOLERANCE  # The comparison would otherwise miss a lost prompt.


@pytest.mark.parametrize("kind", [D.EulerAncestralDiscreteScheduler, D.PNDMScheduler, D.HeunDiscreteScheduler])
@pytest.mark.campaign("pytorch")
def test_schedulers_with_noise_or_a_history(kind):
    check(stable_diffusion(kind(**BETAS)), ITEM | {"num_inference_steps": 5}, compare=False)


def test_denoiser_is_traced_once_and_the_pipeline_is_unchanged(monkeypatch):
    pipeline, traced, lower = stable_diffusion(), [], components.Component.lower
    monkeypatch.setattr(components.Component, "lower", lambda c, t, used: traced.append(t.module) or lower(c, t, used))
    latents, state = torch.randn(1, 4, 16, 24), dict(vars(pipeline.scheduler))
    items = [ITEM, ITEM | {"num_inference_steps": 9, "negative_prompt": "fog"}, ITEM | {"latents": latents}]
    images = generate(pipeline, items)
    assert traced.count(pipeline.unet) == 1
    assert all(vars(pipeline.scheduler)[name] is value for name, value in state.items())
    assert all(distance(got, eager(pipeline, item)) <= TOLERANCE for got, item in zip(images, items))


@pytest.mark.campaign("pytorch")
def test_lora_and_image_to_image():
    pipeline = stable_diffusion(kind=D.StableDiffusionImg2ImgPipeline)
    item = {"prompt": "a fox", "image": eager(stable_diffusion(), ITEM), "strength": 0.6, "num_inference_steps": 5}
    plain = eager(pipeline, item)
    adapted = D.UNet2DConditionModel.from_config(pipeline.unet.config)
    adapted.add_adapter(peft.LoraConfig(r=4, lora_alpha=16, target_modules=["to_k", "to_v"], init_lora_weights=False))
    pipeline.load_lora_weights({"unet." + name: x for name, x in peft.get_peft_model_state_dict(adapted).items()})
    full, weak = check(pipeline, item, item | {"cross_attention_kwargs": {"scale": 0.2}}, compare=False)
    assert min(distance(full, plain), distance(full, weak)) > TOLERANCE


@pytest.mark.campaign("pytorch")
def test_scale_of_a_text_encoders_lora():
    pipeline = stable_diffusion()
    pipeline.text_encoder.add_adapter(peft.LoraConfig(r=4, target_modules=["v_proj"], init_lora_weights=False))
    weak, full = check(pipeline, ITEM | {"cross_attention_kwargs": {"scale": 0.1}}, ITEM)
    assert distance(weak, full) > TOLERANCE


def test_items_may_swap_and_fuse_loras_and_replace_networks():
    pipeline, want = stable_diffusion(), []
    item = ITEM | {"num_inference_steps": 1, "cross_attention_kwargs": {"scale": 0.5}}

    def swap_lora():
        pipeline.unload_lora_weights()
        config = peft.LoraConfig(r=4, lora_alpha=32, target_modules=["v_proj"], init_lora_weights=False)
        pipeline.text_encoder.add_adapter(config)

    def fuse_lora():
        pipeline.fuse_lora(["text_encoder"], lora_scale=-2)
        pipeline.unload_lora_weights()

    def replace_encoder():
        pipeline.text_encoder = T.CLIPTextModel(pipeline.text_encoder.config).eval()

    def items():
        for change in (pipeline.unload_lora_weights, swap_lora, swap_lora, fuse_lora, replace_encoder):
            change()
            want.append(eager(pipeline, item))
            yield item

    images = generate(pipeline, items(), compare=False)
    assert max(map(distance, images, want)) <= TOLERANCE < min(map(distance, want, want[1:]))


@pytest.mark.campaign("pytorch")
def test_unseen_change_of_a_network_is_refused_before_the_job():
    pipeline, factors = stable_diffusion(), [1]
    factor = factors.__getitem__  # A built-in method hides the list.
    pipeline.text_encoder.get_input_embeddings().register_forward_hook(lambda _, __, y: y * factor(0))

    def items():
        for factors[0] in (1, 2):
            yield ITEM | {"num_inference_steps": 1}

    with pytest.raises(idlemesh.Unsupported, match=r"(?s)cannot see .*text_encoder.*trace_every_step.*factor\(0\)"):
        generate(pipeline, items(), compare=False)


@pytest.mark.campaign("pytorch")
def test_pipeline_may_change_its_networks():
    pipeline = D.StableDiffusionPAGPipeline.from_pipe(stable_diffusion(), pag_applied_layers="up")
    processors = pipeline.unet.attn_processors
    item = ITEM | {"pag_scale": 20}
    (got,) = generate(pipeline, [item], compare=False)
    assert pipeline.unet.attn_processors == processors
    assert distance(got, eager(pipeline, item)) <= TOLERANCE < distance(got, eager(pipeline, ITEM | {"pag_scale": 0}))


@pytest.mark.campaign("pytorch")
def test_large_image_is_decoded_in_tiles(monkeypatch):
    monkeypatch.setattr(tracing, "_MAX_UNTILED_PIXELS", 32 * 32)
    pipeline = stable_diffusion()
    (got,) = generate(pipeline, [ITEM], compare=False)
    whole = eager(pipeline, ITEM)
    pipeline.vae.enable_tiling()
    assert distance(got, eager(pipeline, ITEM)) <= TOLERANCE < distance(got, whole)


@pytest.mark.campaign("pytorch")
def test_offloading_changes_no_result(monkeypatch):
    pipeline, quotes, images = stable_diffusion(), [], []
    for budget in (scripts.WEIGHT_BUDGET, 0):
        monkeypatch.setattr(scripts, "WEIGHT_BUDGET", budget)
        results = idlemesh.map(pipeline, [seeded(ITEM), seeded(ITEM, 8)], compare=False, audit="none")
        quotes.append(results.quote)
        images.append([image.tobytes() for image in results])
    assert images[0] == images[1] and quotes[1].device_memory < quotes[0].device_memory


@pytest.mark.campaign("pytorch")
def test_quote_is_per_image_and_several_images_are_a_list():
    items = [seeded(ITEM | {"num_images_per_prompt": 2}, seed) for seed in range(6)]
    results = idlemesh.map(stable_diffusion(), items, shards=2, compare=False, audit="none")
    quote = results.quote
    assert [len(images) for images in results] == [2] * 6
    assert str(quote).startswith("per image: ") and quote.kernel_flop == billed_flop(results.jobs[0].status()) // 12


def safety_checker():
    sizes = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = T.CLIPConfig(vision_config=sizes | {"image_size": 24, "patch_size": 8}, projection_dim=16)
    return StableDiffusionSafetyChecker(config).eval()


def test_safety_checker_blackens_the_images_that_it_does_in_diffusers():
    checker, embeddings = safety_checker(), []
    pipeline = stable_diffusion(safety_checker=checker)
    hook = checker.visual_projection.register_forward_hook(lambda _, __, output: embeddings.append(output))
    other = ITEM | {"prompt": "Blue whales", "latents": torch.randn(1, 4, 16, 24)}
    harmless = [eager(pipeline, item) for item in (ITEM, other)]
    hook.remove()
    checker.concept_embeds.data[0] = embeddings[0]
    checker.concept_embeds_weights.data[0] = (1 + torch.cosine_similarity(*embeddings)) / 2
    with pytest.warns(UserWarning, match="safety checker has replaced an image"):
        flagged, passed = check(pipeline, ITEM, other, compare=False)
    assert flagged.getbbox() is None and flagged.info["nsfw_content_detected"]
    assert distance(passed, harmless[1]) <= TOLERANCE


@pytest.mark.campaign("pytorch")
def test_half_precision_weights_stay_half():
    torch.manual_seed(1)  # No earlier test has uploaded these weights.
    pipeline, latents = sdxl().to(torch.half), torch.randn(1, 4, 16, 24).half()
    results = idlemesh.map(pipeline, [ITEM | {"latents": latents}], compare=False, audit="none")
    networks = (x for x in pipeline.components.values() if isinstance(x, torch.nn.Module))
    assert results.quote.upload_bytes < 2.5 * sum(p.numel() for x in networks for p in x.parameters())
    got = next(results)
    assert pipeline.vae.dtype is torch.half and pipeline.vae.config.force_upcast
    assert distance(got, eager(pipeline.to(torch.float32), ITEM | {"latents": latents.float()})) <= TOLERANCE


def test_refusals_name_their_cause():
    pipeline = stable_diffusion()

    def peek(_pipeline, _step, _timestep, tensors):
        return tensors if tensors["latents"].max() > 0 else {}

    for item, error, message in [
        (ITEM | {"callback_on_step_end": peek}, idlemesh.Unsupported, r"depends on a tensor's value(?s:.*)latents"),
        (ITEM | {"output_type": "latent"}, idlemesh.InvalidInput, "omit output_type"),
        (7, idlemesh.InvalidInput, "a prompt or a dict of arguments, not int"),
    ]:
        with pytest.raises(error, match=message):
            next(idlemesh.map(pipeline, [item]))
    with pytest.raises(idlemesh.Unsupported, match="safety_checker=None"):
        next(idlemesh.map(stable_diffusion(safety_checker=torch.nn.Identity()), [ITEM]))


@pytest.mark.campaign("pytorch")
def test_16_bit_weights_give_16_bit_products_and_nearly_the_same_image(monkeypatch):
    pipeline = stable_diffusion()
    pipeline.unet = unet(block_out_channels=[32, 128])
    pipeline.to(torch.bfloat16)
    item = SIZE | {"prompt": "a cat", "num_inference_steps": 2}

    def generate():
        results = idlemesh.map(pipeline, [seeded(item)], compare=False)
        return results.quote.gpu_seconds, *results

    half, image = generate()
    monkeypatch.setattr("idlemesh._inference.map.runner_arguments", lambda _: [])
    plain, want = generate()
    assert half != plain and distance(image, want) <= TOLERANCE
