"""Small models with random weights. Each case returns a model, a loss function and a source of batches."""

import diffusers
import peft
import torch
import torch.nn.functional as F
import transformers as T
from torch import nn


def classify(model, batch):
    return F.cross_entropy(model(batch[0]), batch[1])


def own_loss(model, batch):
    return model(**batch).loss


def autocast_loss(model, batch):
    with torch.autocast("cpu", torch.bfloat16):
        return own_loss(model, batch)


def loss_and_options(precision):
    """Returns the loss function and the options of a run in float32, int8 or half."""
    return (autocast_loss, {}) if precision == "half" else (own_loss, {"precision": precision or "float32"})


def images(size, classes=4):
    return lambda: (torch.randn(4, 3, size, size), torch.randint(classes, (4,)))


def text(labels):
    def batch():
        ids, mask = torch.randint(1, 100, (3, 12)), torch.ones(3, 12, dtype=torch.long)
        mask[1, 7:] = 0
        return {"input_ids": ids, "attention_mask": mask, "labels": labels(ids, mask)}

    return batch


# The sizes of a small transformer, in the names that most configurations use.
SMALL = {"hidden_size": 32, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 64}


def mlp():
    shared = nn.Linear(32, 32)
    model = nn.Sequential(nn.Linear(20, 32), nn.ReLU(), shared, nn.Tanh(), shared, nn.Linear(32, 4))
    weights = torch.tensor([1.0, 2.0, 0.5, 1.0])
    return (
        model,
        lambda m, b: F.cross_entropy(m(b[0]), b[1], weights, label_smoothing=0.1),
        lambda: (torch.randn(8, 20), torch.randint(4, (8,))),
    )


def resnet():
    config = T.ResNetConfig(embedding_size=8, hidden_sizes=[8, 16], depths=[1, 1], layer_type="basic", num_labels=4)
    return T.ResNetForImageClassification(config), lambda m, b: m(b[0], labels=b[1]).loss, images(32)


def vit():
    config = T.ViTConfig(**SMALL, image_size=16, patch_size=8, num_labels=4)
    return T.ViTForImageClassification(config), lambda m, b: m(b[0], labels=b[1]).loss, images(16)


def distilbert():
    config = T.DistilBertConfig(vocab_size=100, n_layers=2, n_heads=2, dim=32, hidden_dim=64)
    config.dropout = config.attention_dropout = config.seq_classif_dropout = 0
    return T.DistilBertForSequenceClassification(config), own_loss, text(lambda ids, mask: ids[:, 0] % 2)


def gpt2_lora():
    sizes = {"vocab_size": 100, "n_positions": 32, "n_embd": 32, "n_layer": 2, "n_head": 2}
    config = T.GPT2Config(**sizes, resid_pdrop=0, embd_pdrop=0, attn_pdrop=0, use_cache=False)
    lora = peft.LoraConfig(r=4, target_modules=["c_attn"], fan_in_fan_out=True, init_lora_weights=False)
    model = peft.get_peft_model(T.GPT2LMHeadModel(config), lora)
    return model, own_loss, text(lambda ids, mask: ids.masked_fill(mask == 0, -100))


def llama():
    config = T.LlamaConfig(**SMALL, vocab_size=100, num_key_value_heads=1, tie_word_embeddings=True, use_cache=False)
    return T.LlamaForCausalLM(config), own_loss, text(lambda ids, mask: ids)


class Forecaster(nn.Module):
    def __init__(self):
        super().__init__()
        self.lstm, self.out = nn.LSTM(8, 16, batch_first=True), nn.Linear(16, 1)

    def forward(self, x):
        return self.out(self.lstm(x)[0][:, -1])


def lstm():
    return Forecaster(), lambda m, b: F.mse_loss(m(b[0]), b[1]), lambda: (torch.randn(4, 5, 8), torch.randn(4, 1))


def autoencoder():
    model = nn.Sequential(
        nn.Conv2d(3, 8, 3, padding=1),
        nn.GroupNorm(2, 8),
        nn.SiLU(),
        nn.AvgPool2d(3, 2, 1),
        nn.Conv2d(8, 8, 3, 2, 1, groups=2),
        nn.LeakyReLU(),
        nn.Upsample(scale_factor=2),
        nn.ConvTranspose2d(8, 3, 3, 2, 1, output_padding=1),
        nn.Sigmoid(),
    )
    return model, lambda m, b: F.smooth_l1_loss(m(b[0]), b[0]), images(12)


def resizer():
    model = nn.Sequential(
        nn.Conv2d(3, 4, (3, 2)),
        nn.Upsample(scale_factor=1.7, mode="bilinear"),
        nn.Upsample((5, 9), mode="bicubic", align_corners=True),
    )

    def pooled(model, batch):  # Pooling a transposed tensor, as Swin does, restrides the result in place.
        tokens = model(batch[0]).flatten(2).mT.tanh().contiguous()
        return F.cross_entropy(F.adaptive_avg_pool1d(tokens.mT, 1).flatten(1), batch[1])

    return model, pooled, images(8)


def unet(channels=(8, 16), size=8):
    model = diffusers.UNet2DModel(
        size,
        block_out_channels=channels,
        layers_per_block=1,
        norm_num_groups=4,
        down_block_types=("DownBlock2D", "AttnDownBlock2D"),
        up_block_types=("AttnUpBlock2D", "UpBlock2D"),
    )
    schedule = diffusers.DDPMScheduler()

    def denoise(model, batch):
        clean, noise, time = batch
        return F.mse_loss(model(schedule.add_noise(clean, noise, time), time).sample, noise)

    return model, denoise, lambda: (*torch.randn(2, 2, 3, size, size), torch.randint(1000, (2,)))
