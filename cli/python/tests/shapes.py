"""A small text-conditioned diffusion model of coloured shapes, with a pipeline of its own."""

import itertools

import diffusers as D
import numpy as np
import torch
import torch.nn.functional as F
import transformers as T
from diffusers.utils.torch_utils import randn_tensor
from tokenizers import Tokenizer, models, normalizers, pre_tokenizers

SIDE, TOKENS, TIMESTEPS = 16, 6, 1000
COLOURS, SHAPES = ("red", "green", "blue"), ("circle", "square", "triangle")


def outline(shape, x, y, radius):
    """Returns the share of each pixel that a shape covers."""
    fine = (torch.arange(4 * SIDE) + 0.5) / 4
    right, down = (fine[None] - x) / radius, (fine[:, None] - y) / radius
    inside = {
        "circle": right**2 + down**2 <= 1,
        "square": torch.maximum(right.abs(), down.abs()) <= 0.9,
        "triangle": (down <= 1) & (2 * right.abs() <= down + 1),
    }[shape]
    return F.avg_pool2d(inside.float()[None], 4)[0]


def picture(colour, shape):
    """Returns a shape of a random size and place on black, with values from -1 to 1."""
    x, y, radius = torch.tensor([7, 7, 5]) + torch.tensor([2, 2, 1.5]) * torch.rand(3)
    return 2 * torch.eye(3)[COLOURS.index(colour), :, None, None] * outline(shape, x, y, radius) - 1


def classify(image):
    """Returns the colour and the shape whose best picture is nearest to an image, and that mean squared error."""
    pixels = torch.from_numpy(np.array(image)).permute(2, 0, 1) / 255
    places = list(itertools.product(np.arange(6, 10.1, 0.5), np.arange(6, 10.1, 0.5), np.arange(4, 7.6, 0.5)))
    errors = {}
    for shape in SHAPES:
        outlines = torch.stack([outline(shape, *place) for place in places])[:, None]
        for colour, rgb in zip(COLOURS, torch.eye(3)):
            errors[colour, shape] = float((rgb[:, None, None] * outlines - pixels).square().mean((1, 2, 3)).min())
    best = min(errors, key=errors.get)
    return *best, errors[best]


class Words(torch.nn.Module):
    """Adds up the embeddings of a text's tokens."""

    def __init__(self, count, width):
        super().__init__()
        self.embedding = torch.nn.Embedding(count, width)

    def forward(self, ids, mask):
        return (self.embedding(ids) * mask[..., None]).sum(1)


class ShapesPipeline(D.DiffusionPipeline):
    def __init__(self, tokenizer, text_encoder, unet, scheduler):
        self.register_modules(tokenizer=tokenizer, text_encoder=text_encoder, unet=unet, scheduler=scheduler)

    def tokens(self, texts):
        encoded = self.tokenizer(texts, padding="max_length", max_length=TOKENS, truncation=True, return_tensors="pt")
        return encoded.input_ids, encoded.attention_mask

    @torch.no_grad()
    def __call__(
        self,
        prompt,
        negative_prompt="",
        height=SIDE,
        width=SIDE,
        num_inference_steps=10,
        guidance_scale=1.0,
        generator=None,
        output_type="pil",
        return_dict=True,
    ):
        texts = self.text_encoder(*self.tokens([prompt, negative_prompt] if guidance_scale > 1 else [prompt]))
        image = randn_tensor((1, 3, height, width), generator)
        self.scheduler.set_timesteps(num_inference_steps)
        for t in self.scheduler.timesteps:
            predicted = self.unet(image.expand(len(texts), -1, -1, -1), t, texts).sample
            if guidance_scale > 1:
                predicted = predicted[1:] + guidance_scale * (predicted[:1] - predicted[1:])
            image = self.scheduler.step(predicted, t, image).prev_sample
        images = D.image_processor.VaeImageProcessor().postprocess(image, output_type)
        return D.ImagePipelineOutput(images) if return_dict else (images,)


def untrained(channels=(16, 32, 32)):
    words = Tokenizer(models.WordPiece({x: i for i, x in enumerate(["[PAD]", "[UNK]", "a", *COLOURS, *SHAPES])}))
    words.normalizer, words.pre_tokenizer = normalizers.Lowercase(), pre_tokenizers.Whitespace()
    tokenizer = T.PreTrainedTokenizerFast(tokenizer_object=words, pad_token="[PAD]", unk_token="[UNK]")
    blocks = {"down_block_types": ["DownBlock2D"] * len(channels), "up_block_types": ["UpBlock2D"] * len(channels)}
    conditioning = {"class_embed_type": "identity", "resnet_time_scale_shift": "scale_shift"}
    sizes = {"block_out_channels": channels, "layers_per_block": 1, "norm_num_groups": 4}
    unet = D.UNet2DModel(SIDE, add_attention=False, **blocks, **conditioning, **sizes)
    scheduler = D.DDIMScheduler(prediction_type="sample", timestep_spacing="trailing")
    return ShapesPipeline(tokenizer, Words(len(tokenizer), 4 * channels[0]), unet, scheduler)


def batches(pipeline, count):
    """Yields one noisy picture of each kind at a time, with its timestep, its tokens and the clean picture."""
    kinds = list(itertools.product(COLOURS, SHAPES))
    tokens = pipeline.tokens([f"a {colour} {shape}" for colour, shape in kinds])
    for _ in range(count):
        clean, t = torch.stack([picture(*kind) for kind in kinds]), torch.randint(TIMESTEPS, [len(kinds)])
        yield pipeline.scheduler.add_noise(clean, torch.randn_like(clean), t), t, *tokens, clean
