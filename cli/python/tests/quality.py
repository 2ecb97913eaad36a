"""Compares training in int8 and in 16 bits with float32 on a real text: quality.py TEXT_FILE [CASE[:PRECISION]...]

The precision is int8 or half, and both by default. All runs of a seed have the same initial weights, batches and
dropout. Eager PyTorch measures the validation loss in float32, on the last tenth of the text. The script fails if a
case with trained weights misses its limit.
"""

import copy
import sys
from pathlib import Path

import idlemesh
import peft
import torch
import transformers as T
from cases import loss_and_options, own_loss
from processes import temporary_mesh

SMOLLM, DISTILBERT = "HuggingFaceTB/SmolLM2-135M-Instruct", "distilbert/distilbert-base-uncased"
MINILM = "sentence-transformers/all-MiniLM-L6-v2"
SEEDS = 1, 2, 3
MIN_FALL, MIN_COSINE = 0.1, 0.999
MIN_SHARES = {"int8": 0.95, "half": 0.995}


def split(tokens, length, rows, steps, held_out):
    """Returns random training batches, and validation batches that are spread evenly over the last tenth."""
    chunks = tokens[: len(tokens) // length * length].view(-1, length)
    train, rest = chunks.tensor_split([len(chunks) * 9 // 10])
    validation = rest[torch.linspace(0, len(rest) - 1, held_out).long()]
    return train[torch.randperm(len(train))[: rows * steps]].split(rows), validation.split(8)


def tokens_of(name, text):
    return T.AutoTokenizer.from_pretrained(name)(text, add_special_tokens=False, return_tensors="pt").input_ids[0]


def causal(batches):
    return [{"input_ids": ids, "labels": ids} for ids in batches]


def lora(text):
    base = T.AutoModelForCausalLM.from_pretrained(SMOLLM, dtype=torch.float32)
    model = peft.get_peft_model(base, peft.LoraConfig(r=16, lora_alpha=32, target_modules="all-linear"))
    return model, 1e-3, *map(causal, split(tokens_of(SMOLLM, text), 128, 2, 20, 16))


def distilbert(text):
    """Fine-tunes all weights to predict 15 % of the tokens."""
    tokenizer = T.AutoTokenizer.from_pretrained(DISTILBERT)

    def masked(ids):
        hidden = torch.rand(ids.shape) < 0.15
        ends = [torch.full((len(ids), 1), token) for token in (tokenizer.cls_token_id, tokenizer.sep_token_id)]
        inputs = torch.cat([ends[0], ids.masked_fill(hidden, tokenizer.mask_token_id), ends[1]], 1)
        labels = torch.nn.functional.pad(ids.masked_fill(~hidden, -100), (1, 1), value=-100)
        return {"input_ids": inputs, "labels": labels}

    parts = split(tokens_of(DISTILBERT, text), 62, 4, 30, 64)
    return T.AutoModelForMaskedLM.from_pretrained(DISTILBERT), 1e-4, *([*map(masked, part)] for part in parts)


def scratch(text):
    """Trains a Llama of two layers on bytes, from random weights."""
    sizes = {"hidden_size": 192, "intermediate_size": 512, "num_hidden_layers": 2, "num_attention_heads": 3}
    model = T.LlamaForCausalLM(T.LlamaConfig(vocab_size=256, **sizes))
    return model, 2e-3, *map(causal, split(torch.tensor(list(text.encode())), 128, 4, 400, 64))


@torch.no_grad()
def validation_loss(model, batches):
    return sum(own_loss(model.eval(), batch).item() for batch in batches) / len(batches)


def trained_loss(model, rate, batches, validation, precision, seed):
    loss, options = loss_and_options(precision)
    model = copy.deepcopy(model).train()
    optimizer = torch.optim.AdamW([p for p in model.parameters() if p.requires_grad], rate)
    scheduler = torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, len(batches))
    options |= {"scheduler": scheduler, "clip_grad_norm": 1, "compare": False, "audit": "none", "seed": seed}
    run = idlemesh.train(model, loss, optimizer, batches, **options)
    run.wait()
    idlemesh._client.meshctl.run("job", "erase", run.id)  # The states would fill the quota.
    return validation_loss(model, validation)


def compare_training(case, text, precisions):
    passed = True
    for seed in SEEDS:
        torch.manual_seed(seed)
        model, *rest = case(text)
        before, plain = validation_loss(model, rest[-1]), trained_loss(model, *rest, "float32", seed)
        fall = 1 - plain / before
        print(f"{case.__name__}, seed {seed}: {before:.4f} falls by {fall:.1%} to {plain:.4f} in float32", flush=True)
        for precision in precisions:
            loss = trained_loss(model, *rest, precision, seed)
            share = (before - loss) / (before - plain)
            print(f"  and to {loss:.4f} in {precision}, which is {share:.2%} of that fall", flush=True)
            passed &= case is scratch or fall >= MIN_FALL and share >= MIN_SHARES[precision]
    return passed


@torch.no_grad()
def compare_embeddings(text):
    model, tokenizer = T.AutoModel.from_pretrained(MINILM), T.AutoTokenizer.from_pretrained(MINILM)
    sentences = [sentence for sentence in " ".join(text.split()).split(". ") if len(sentence) > 20][:256]
    options = {"padding": "max_length", "truncation": True, "max_length": 64, "return_tensors": "pt"}
    batches = [tokenizer(sentences[i : i + 32], **options) for i in range(0, len(sentences), 32)]

    def embeddings(results):
        return torch.cat([(x.last_hidden_state * b.attention_mask[..., None]).sum(1) for x, b in zip(results, batches)])

    got = embeddings(list(idlemesh.map(model, batches, precision="int8", audit="none")))
    cosines = torch.cosine_similarity(got, embeddings([model(**batch) for batch in batches]))
    print(f"embeddings: the mean cosine is {cosines.mean():.5f}, and the least {cosines.min():.5f}", flush=True)
    return bool(cosines.min() >= MIN_COSINE)


def compare(argument, text):
    name, _, precision = argument.partition(":")
    if name == "embeddings":
        return compare_embeddings(text)
    case = {case.__name__: case for case in (lora, distilbert, scratch)}[name]
    return compare_training(case, text, [precision] if precision else MIN_SHARES)


def main(path, *names):
    text = Path(path).read_text()
    with temporary_mesh("--cpu-memory=4GiB"):
        results = [compare(name, text) for name in names or ("embeddings", "lora", "distilbert", "scratch")]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
