"""Draws tiny decoders and encoder-decoders of transformers, and compares their tokens on the mesh with their own.

A name is left out if its configuration does not shrink, or if transformers cannot generate with it. The script fails if
a model gives other tokens, if it fails without a refusal, or if more than a quarter are refused.
"""

import argparse
import collections
import itertools
import logging
import random
import re
import sys
import warnings

import idlemesh
import torch
import transformers as T
from architectures_sources import check_size, small_settings
from language_models import prompts
from processes import temporary_mesh
from transformers.models.auto import modeling_auto

CLASSES = {
    f"{group}/{kind}": name
    for group, mapping in (("causal", "CAUSAL_LM"), ("seq2seq", "SEQ_TO_SEQ_CAUSAL_LM"))
    for kind, name in getattr(modeling_auto, f"MODEL_FOR_{mapping}_MAPPING_NAMES").items()
}
# Many untrained models would only repeat their last token.
ARGUMENTS = {"no_repeat_ngram_size": 1, "max_new_tokens": 12, "do_sample": False, "num_beams": 1, "use_cache": True}
WINDOW = 20  # The texts exceed it, but those of the package's own comparison do not.


def build(key):
    """Returns a model whose weights are large enough for each token to depend on the whole text."""
    group, kind = key.split("/")
    default = T.AutoConfig.for_model(kind)
    settings = small_settings(default)
    settings |= {name: WINDOW for name in ("sliding_window", "attention_chunk_size") if default.to_dict().get(name)}
    if group == "causal" and hasattr(default, "is_decoder"):
        settings["is_decoder"] = True
    model = check_size(lambda: getattr(T, CLASSES[key])(type(default)(**settings)))
    for weight in model.parameters():
        if weight.dim() > 1 and weight.requires_grad:
            torch.nn.init.normal_(weight, std=0.2)
    return model.float().eval()


def draw(seed, only):
    """Yields each name with its model, its batches and their tokens."""
    keys = sorted(key for key in CLASSES if re.fullmatch(only, key))
    random.Random(seed).shuffle(keys)
    for key in keys:
        torch.manual_seed(seed)
        try:
            model = build(key)
            batches = [prompts(model, 3, length) for length in (19, 22)]
            want = [model.generate(**batch, **ARGUMENTS) for batch in batches]
        except Exception as e:  # noqa: BLE001  # Each configuration fails in its own way.
            print(f"left out {key}: {e!r:.100}", flush=True)
            continue
        yield key, model, batches, want


def judge(model, batches, want):
    results = idlemesh.generate(model, batches, progress=False, **ARGUMENTS)
    try:
        got = list(results)
    except Exception as e:  # noqa: BLE001  # The other models should still be tried.
        is_refusal = isinstance(e, idlemesh.Unsupported) and not results.jobs
        return "refused" if is_refusal else "failed", " ".join(str(e).split())
    return "equal" if all(map(torch.equal, got, want)) else "wrong", f"{len(want[0][:, -10:].unique())} distinct tokens"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="selects the models")
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--only", default=".*", help="a regular expression for GROUP/KEY, such as seq2seq/bart")
    args = parser.parse_args()
    warnings.simplefilter("ignore")
    logging.disable(logging.CRITICAL)
    counts = collections.Counter()
    with temporary_mesh():
        for key, *case in itertools.islice(draw(args.seed, args.only), args.count):
            result, detail = judge(*case)
            counts[result] += 1
            print(f"{result:<8} {key}: {detail}", flush=True)
    print(f"seed {args.seed}: " + ", ".join(f"{count} {result}" for result, count in counts.most_common()))
    return int(counts["wrong"] + counts["failed"] > 0 or counts["refused"] > counts.total() / 4)


if __name__ == "__main__":
    sys.exit(main())
