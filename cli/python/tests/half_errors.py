"""Compares the errors of the mesh's 16 bits with those of bfloat16 autocast: half_errors.py TEXT_FILE IMAGE [CASE...]

The reference is eager PyTorch in float32, on one batch with trained weights and without dropout. An error is the norm
of the difference over the norm of the reference, for the logits and for the gradients of all weights together.
"""

import copy
import sys
from pathlib import Path

import idlemesh
import torch
import transformers as T
from cases import autocast_loss, own_loss
from eager import relative_error
from PIL import Image
from processes import temporary_mesh
from quality import SMOLLM, tokens_of

BERT, VIT = "google-bert/bert-base-uncased", "google/vit-base-patch16-224"
MAX_GRADIENT_RATIO = 1.25
FIRST_TOKEN = 5000  # This skips a book's front matter.


def smollm2(text, _):
    ids = tokens_of(SMOLLM, text)[FIRST_TOKEN:][:512].view(2, 256)
    model = T.AutoModelForCausalLM.from_pretrained(SMOLLM, dtype=torch.float32, use_cache=False)
    return model, {"input_ids": ids, "labels": ids}


def bert(text, _):
    tokenizer, ids = T.AutoTokenizer.from_pretrained(BERT), tokens_of(BERT, text)[FIRST_TOKEN:][:512].view(4, 128)
    ids[:, 0], ids[:, -1] = tokenizer.cls_token_id, tokenizer.sep_token_id
    hidden = torch.rand(ids.shape) < 0.15
    batch = {"input_ids": ids.masked_fill(hidden, tokenizer.mask_token_id), "labels": ids.masked_fill(~hidden, -100)}
    return T.AutoModelForMaskedLM.from_pretrained(BERT), batch


def vit(_, image):
    """Takes the picture and its mirror image, with arbitrary labels."""
    pixels = torch.frombuffer(bytearray(image.convert("RGB").resize((224, 224)).tobytes()), dtype=torch.uint8)
    pixels = pixels.view(224, 224, 3).permute(2, 0, 1) / 127.5 - 1
    batch = {"pixel_values": torch.stack([pixels, pixels.flip(2)]), "labels": torch.randint(1000, (2,))}
    return T.AutoModelForImageClassification.from_pretrained(VIT), batch


class Logits(torch.nn.Module):
    def __init__(self, model, autocasts):
        super().__init__()
        self.model, self.autocasts = model, autocasts

    def forward(self, labels, **inputs):
        with torch.autocast("cpu", torch.bfloat16, self.autocasts):
            return self.model(**inputs).logits


def gradients_of(model):
    return [p.grad for p in model.parameters() if p.grad is not None]


def in_pytorch(model, batch, autocasts):
    model = copy.deepcopy(model)
    (autocast_loss if autocasts else own_loss)(model, batch).backward()
    return [Logits(model, autocasts)(**batch)], gradients_of(model)


def on_mesh(model, batch):
    model, options = copy.deepcopy(model), {"audit": "none", "compare": False}
    logits = list(idlemesh.map(Logits(model, True), [batch], **options))
    idlemesh.loop(lambda batch: autocast_loss(model, batch).backward(), [batch], state=[model], **options).wait()
    return logits, gradients_of(model)


def compare(case, text, image):
    torch.manual_seed(0)
    model, batch = case(text, image)
    want = in_pytorch(model.eval(), batch, False)
    ours = list(map(relative_error, on_mesh(model, batch), want))
    theirs = list(map(relative_error, in_pytorch(model, batch, True), want))
    print(f"| {case.__name__} | {ours[0]:.2%} | {theirs[0]:.2%} | {ours[1]:.2%} | {theirs[1]:.2%} |", flush=True)
    return ours[0] < theirs[0] and ours[1] <= MAX_GRADIENT_RATIO * theirs[1]


def main(text, image, *names):
    cases = {case.__name__: case for case in (smollm2, bert, vit)}
    print("| case | logits, mesh | logits, autocast | gradients, mesh | gradients, autocast |")
    with temporary_mesh("--cpu-memory=4GiB"):
        results = [compare(cases[name], Path(text).read_text(), Image.open(image)) for name in names or cases]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
