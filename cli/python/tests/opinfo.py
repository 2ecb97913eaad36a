"""Compares the idlemesh package with eager PyTorch on PyTorch's own op_db and module_db.

    opinfo.py [FRACTION] [--seed N] [--only REGEX] [--part I/N] [--db ops|modules] [--control] [--confirm] [--json FILE]

It needs expecttest, and starts a mesh of its own.

Outcomes:  right     the result equals eager's
           refused   idlemesh.Unsupported with a source line, before the upload
           accepted  a difference that docs/reference/pytorch-operators.md lists
           FAULT     rejected (a refusal without a source line), wrong (a value, a shape or a type), nonfinite (only
                     where an input or eager's result is NaN or infinite), traceback (not an idlemesh.Error), or
                     failed (after the submission)

The exit code is 1 if there is a fault. So that many cases share a job and a refusal does not end it, this script calls
the classes behind idlemesh.map. --confirm repeats a fault of each operator and kind alone, through the public function.
"""

import argparse
import collections
import copy
import json
import logging
import os
import random
import re
import sys
import time
import warnings
from pathlib import Path

import idlemesh
from opinfo_cases import Dispatch, classify, in_float64, judge, leaves
from opinfo_modules import run_modules, train_together
from opinfo_operators import run_ops
from processes import temporary_mesh

FAULTS = ("rejected", "wrong", "nonfinite", "traceback", "failed")
OUTCOMES = ("right", "refused", "accepted", *FAULTS)

# These operators may differ from PyTorch where an input or its result is infinite or NaN. The reference lists them.
ACCEPTED_NONFINITE = {
    *("byte", "char", "short", "int", "long"),
    *("std_mean", "std_mean.unbiased", "var_mean", "var_mean.unbiased", "native_group_norm", "native_layer_norm"),
    "max_pool2d_with_indices_backward",
    "nn.functional.scaled_dot_product_attention",
}
# PyTorch does not define which of several equal elements these operators choose.
ACCEPTED_TIES = {"argsort", "kthvalue", "msort", "sort", "topk"}
SUITES_WITH_TIES = {"kinks", "nan", "inf", "int64", "int>2^24", "bool"}


def is_accepted(row):
    if row["name"] in ACCEPTED_TIES and row["suite"] in SUITES_WITH_TIES and " differ;" in row["detail"]:
        # Only positions may differ, and the gradients that follow them.
        return row["suite"] == "kinks" or row["name"] == "argsort" or row["detail"].startswith("result 1")
    return row["outcome"] == "nonfinite" and row["name"] in ACCEPTED_NONFINITE


def alone(case):
    """Returns the outcome of a case in a job of its own, through the public functions only."""
    if case.suite == "module step":
        train_together([again := copy.copy(case)])
        return again.outcome
    try:
        (result,) = idlemesh.map(Dispatch([case.function]), [(0, *case.tensors)], progress=False, compare=False)
        return judge(case, leaves(result), in_float64(case))[0]
    except Exception as e:  # noqa: BLE001
        return classify(e)[0]


def cause(row):
    if m := re.search(r"lacks the operators? (.*?)(, which|$)", row["detail"]):
        return "lacks " + m[1]
    if "depends on a tensor's value" in row["detail"]:
        return "depends on a tensor's value"
    return re.sub(r"\d+", "N", re.sub(r'^.*\b(aten\.\w+)( node)?( "\w+")?', r"\1", row["detail"]).split(" (")[0])[:110]


def summary(outcomes):
    """Describes an operator or a module by the set of its outcomes."""
    if outcomes & set(FAULTS):
        return "with a fault"
    if "refused" not in outcomes:
        return "always right"
    return "partly refused" if "right" in outcomes else "always refused"


def table(title, rows):
    print(f"\n{title:<18}{'cases':>7}" + "".join(f"{outcome:>10}" for outcome in OUTCOMES))
    for suite in [*dict.fromkeys(row["suite"] for row in rows), "total"]:
        counts = collections.Counter(row["outcome"] for row in rows if suite in (row["suite"], "total"))
        print(f"{suite:<18}{counts.total():>7}" + "".join(f"{counts[outcome]:>10}" for outcome in OUTCOMES))
    for label, suites in (("forward and gradient, or step", "forward|gradient|step"), ("all suites", "")):
        outcomes = collections.defaultdict(set)
        for row in rows:
            if re.search(suites, row["suite"]):
                outcomes[row["name"]].add(row["outcome"])
        counts = collections.Counter(map(summary, outcomes.values()))
        print(f"{len(outcomes)} names, {label}: " + ", ".join(f"{n} {kind}" for kind, n in counts.most_common()))


def report(rows):
    for row in rows:
        if is_accepted(row):
            row["outcome"] = "accepted"
    for kind in FAULTS:
        for row in rows:
            if row["outcome"] == kind:
                note = " NOT REPEATED ALONE" if row["confirmed"] is False else ""
                print(f"FAULT {kind}{note} [{row['suite']}] {row['name']}: {row['detail']}\n      {row['about']}")
    refused = [row for row in rows if row["outcome"] == "refused"]
    for text, count in collections.Counter(map(cause, refused)).most_common(30):
        names = list(dict.fromkeys(row["name"] for row in refused if cause(row) == text))
        print(f"refused {count:>4}  {text}  ({len(names)}: {', '.join(names[:4])})")
    ops = [row for row in rows if not row["suite"].startswith("module")]
    functional = [row for row in ops if row["name"].startswith("nn.functional.")]
    modules = [row for row in rows if row["suite"].startswith("module")]
    for title, chosen in (("op_db", ops), ("nn.functional.*", functional), ("module_db", modules)):
        if chosen:
            table(title, chosen)
    checked = [row["confirmed"] for row in rows if row["confirmed"] is not None]
    faults = sum(row["outcome"] in FAULTS for row in rows)
    print(
        f"\n{faults} faults in {len(rows)} cases"
        + (f"; {sum(checked)} of {len(checked)} repeated alone" if checked else "")
    )
    return int(faults > 0)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "fraction", nargs="?", type=float, default=0.5, help="of the operators and modules (default: 0.5)"
    )
    parser.add_argument("--seed", type=int, default=0, help="selects them and their samples")
    parser.add_argument("--only", default="", help="a regular expression for names")
    parser.add_argument("--part", default="1/1", help="one of N equal parts")
    parser.add_argument(
        "--samples", type=int, help="for each name (default: 3 forward, and 2 for gradients and modules)"
    )
    parser.add_argument("--db", choices=["ops", "modules"])
    parser.add_argument("--control", action="store_true", help="change one element of each expected value by about 1%%")
    parser.add_argument("--confirm", action="store_true", help="repeat faults alone")
    parser.add_argument("--json", help="save every case's outcome")
    parser.add_argument("--merge", nargs="+", help="run nothing, and report on these saved files")
    args = parser.parse_args()
    if args.merge:
        return report([row for path in args.merge for row in json.loads(Path(path).read_text())])
    with temporary_mesh():
        return compare(args)


def compare(args):
    warnings.simplefilter("ignore")
    logging.disable(logging.CRITICAL)
    part, parts = map(int, args.part.split("/"))

    def choose(items):
        names = [
            n for n in items if re.search(args.only, n) and random.Random(f"{args.seed} {n}").random() < args.fraction
        ]
        return {name: items[name] for name in names[(part - 1) * len(names) // parts : part * len(names) // parts]}

    started, cases = time.time(), []
    for db, run in (("ops", run_ops), ("modules", run_modules)):
        cases += run(choose, args.seed, args.control, args.samples) if args.db in (None, db) else []
    if args.confirm:
        for case in {(c.name, c.outcome): c for c in cases if c.outcome in FAULTS}.values():
            case.confirmed = alone(case) == case.outcome
    rows = [
        {key: getattr(c, key) for key in ("suite", "name", "about", "outcome", "detail", "confirmed")} for c in cases
    ]
    if args.json:
        Path(args.json).write_text(json.dumps(rows, indent=0))
    code = report(rows)
    print(f"{time.time() - started:.0f} s, of which it and its children computed for {sum(os.times()[:4]):.0f} s")
    return code


if __name__ == "__main__":
    sys.exit(main())
