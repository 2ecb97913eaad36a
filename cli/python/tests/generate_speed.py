"""Compares generate with that of transformers in float32, on two threads, for batches of 16 prompts.

The first ratio is that of a whole call for one batch, with its comparison, tracing, upload and download. The second is
that of each further batch. Each round compares two calls with transformers just before and after them, and checks the
tokens. Round 0 also compiles the runner, uploads the weights and fills the package's cache.
"""

import argparse
import os
import tempfile
import time

import idlemesh
import torch
import transformers as T
from language_models import PUBLISHED, published_case
from processes import temporary_mesh

PROMPTS = 16


def timed(results):
    start = time.perf_counter()
    return list(results), time.perf_counter() - start


def compare(name, tokens, rounds):
    model, batch = published_case(name, PROMPTS)
    arguments = {"min_new_tokens": tokens, "max_new_tokens": tokens}

    def eager():
        return timed(model.generate(**x, **arguments) for x in [batch])

    def on_mesh(count):
        return timed(idlemesh.generate(model, [batch] * count, audit="none", progress=False, **arguments))

    (want,), after = eager()
    for number in range(rounds + 1):
        (got,), one = on_mesh(1)
        further = (on_mesh(3)[1] - one) / 2 if number else float("nan")
        before, after = after, eager()[1]
        theirs, equal = (before + after) / 2, sum(map(torch.equal, got, want))
        ours = " | ".join(f"{seconds:.1f} | {theirs / seconds:.2f}" for seconds in (one, further))
        print(f"| {name} | {number} | {theirs:.1f} | {ours} | {equal} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--models", nargs="+", choices=PUBLISHED, default=PUBLISHED)
    parser.add_argument("--tokens", type=int, default=200, help="that each prompt gets")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--threads", type=int, default=2)
    args = parser.parse_args()
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-args.threads :])
    torch.set_num_threads(args.threads)
    T.logging.disable_progress_bar()
    T.logging.set_verbosity_error()
    print(
        "| model | round | s, transformers | s, one batch | speed ratio | s, further batch | speed ratio | equal rows |"
    )
    with tempfile.TemporaryDirectory() as cache, temporary_mesh("--cpu-memory=6GiB"):
        os.environ["IDLEMESH_CACHE"] = cache
        for name in args.models:
            compare(name, args.tokens, args.rounds)


if __name__ == "__main__":
    main()
