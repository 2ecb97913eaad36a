"""Makes cases from PyTorch's op_db: forward, gradients, special values, other types and other layouts."""

import itertools
import random
import re

import torch
from opinfo_cases import Case, describe, eager, leaves, map_all, ordinary, split, weights

# Uninitialised or sparse results, and views of storage outside the input, which a batch does not carry.
SKIPPED = re.compile(r"^(new_)?empty|^resize_|sparse|^as_strided.*partial_views|^jiterator")
NAN, INF = float("nan"), float("inf")
WIDE = [0.0, 1.0, -1.0, 0.5, -0.5, 2.5, -2.5, 3.0, -3.0, 1e-6, -1e-6, 0.03, 20.0, -20.0, 100.0, -100.0, 12345.0, -1e6]


def op_case(suite, name, op, sample, change=lambda t: t):
    tree = sample.input, sample.args, sample.kwargs
    tensors, fill = split(tree)

    def function(*tensors):
        first, args, kwargs = fill(tensors)
        return op(first, *args, **kwargs)

    return Case(suite, name, function, [change(t.detach()) for t in tensors], describe(tree))


def gradient_case(name, op, sample):
    case = op_case("gradient", name, op, sample)
    wanted, forward = [t.requires_grad for t in split((sample.input, sample.args, sample.kwargs))[0]], case.function

    def function(*tensors):
        with torch.enable_grad():
            tensors = [t.detach().requires_grad_(w) for t, w in zip(tensors, wanted)]
            results = [r for r in leaves(sample.output_process_fn_grad(forward(*tensors))) if r.requires_grad]
            if not all(map(ordinary, results)):
                raise ValueError("a result is complex or sparse")
            sources = [t for t in tensors if t.requires_grad]
            return leaves(torch.autograd.grad(results, sources, [weights(r) for r in results], allow_unused=True))

    case.function = function
    return case


def with_values(suite, case, values, rng, inputs, every):
    """Returns a case with the same trace, in which some elements of the first inputs are replaced."""
    tensors = [t.clone(memory_format=torch.contiguous_format) for t in case.tensors]
    for t in tensors[:inputs]:
        if t.dtype == tensors[0].dtype:
            places = rng.sample(range(t.numel()), -(-t.numel() // every))
            t.view(-1)[places] = torch.tensor([rng.choice(values) for _ in places], dtype=t.dtype)
    return Case(suite, case.name, case.function, tensors, case.about)


def column_major(t):
    axes = list(range(t.dim()))[::-1]
    return t.permute(axes).contiguous().permute(axes)


def samples_of(op, dtype, seed, **options):
    """Returns an operator's samples in a random order, by the kind of their inputs."""
    kinds = {"plain": [], "empty": [], "0-d": []}
    if dtype in (op.supported_backward_dtypes("cpu") if options else op.supported_dtypes("cpu")):
        torch.manual_seed(seed)
        for sample in itertools.islice(op.sample_inputs("cpu", dtype, **options), 120):
            tensors = leaves((sample.input, sample.args, sample.kwargs))
            scalar = tensors and tensors[0].dim() == 0
            kinds["empty" if any(t.numel() == 0 for t in tensors) else "0-d" if scalar else "plain"].append(sample)
    for samples in kinds.values():
        random.Random(f"{seed} {op.name}").shuffle(samples)
    return kinds


def run_ops(choose, seed, control, count):
    from torch.testing._internal import common_methods_invocations as db
    from torch.testing._internal.opinfo.core import BinaryUfuncInfo, ReductionOpInfo, UnaryUfuncInfo

    db.wrapper_set_seed = lambda op, *args, **kwargs: op(*args, **kwargs)  # It would hide that an operator is random.
    ops = choose({op.name + ("." + op.variant_test_name if op.variant_test_name else ""): op for op in db.op_db})
    samples = {name: samples_of(op, torch.float32, seed) for name, op in ops.items() if not SKIPPED.search(name)}
    first = [
        op_case("forward", name, ops[name], sample)
        for name, kinds in samples.items()
        for sample in (kinds["plain"] or kinds["0-d"])[: count or 3]
    ]
    first, more = map_all(first, control, 250), []
    for name, kinds in samples.items():  # The other suites leave out an operator that was always refused.
        op, own, rng = ops[name], [case for case in first if case.name == name], random.Random(f"{seed} {name}")
        if any(kinds.values()) and all(case.outcome == "refused" for case in own):
            continue
        arity = 2 if isinstance(op, BinaryUfuncInfo) else 1
        elementwise = isinstance(op, (UnaryUfuncInfo, BinaryUfuncInfo))
        more += [op_case(kind, name, op, sample) for kind in ("empty", "0-d") for sample in kinds[kind][:1]]
        if op.supports_autograd:
            for i, sample in enumerate(samples_of(op, torch.float32, seed, requires_grad=True)["plain"][: count or 2]):
                more.append(case := gradient_case(name, op, sample))
                if (
                    i == 0 and case.tensors and case.tensors[0].dtype == torch.float32
                ):  # Ties, and the kinks of functions.
                    more.append(with_values("kinks", case, [0.0, 1.0, -1.0, 0.5, 3.0, -3.0, 6.0], rng, arity, 1))
        usable = [s for s in kinds["plain"][:3] if isinstance(s.input, torch.Tensor) and s.input.dtype == torch.float32]
        if usable and "as_strided" not in name:
            base = op_case("strided", name, op, max(usable, key=lambda s: s.input.numel()), column_major)
            more += [base] * (not all(t.is_contiguous() for t in base.tensors))
            more += [with_values(s, base, v, rng, arity, 5) for s, v in (("nan", [NAN]), ("inf", [INF, -INF]))]
            more += [with_values("wide", base, WIDE, rng, arity, 1)] * (elementwise or isinstance(op, ReductionOpInfo))
            for sample in samples_of(op, torch.float64, seed, requires_grad=True)["plain"][:1] * op.supports_autograd:
                more.append(case := gradient_case(name, op, sample))
                case.suite = "float64 gradient"
        for suite, dtype in (("float64", torch.float64), ("int64", torch.int64), ("bool", torch.bool)):
            for sample in samples_of(op, dtype, seed)["plain"][:1]:
                more.append(case := op_case(suite, name, op, sample))
                if (
                    suite == "int64"
                    and case.tensors
                    and eager(case)
                    and not any(t.is_floating_point() for t in case.expected)
                ):
                    large = [sign * (2**24 + k) for sign in (1, -1) for k in (1, 2, 3, 1001, 2**29 + 7)]
                    if (
                        case.tensors[0].dtype == dtype
                        and re.search("one_hot|bincount|repeat_inter|pow|shift", name) is None
                    ):
                        more.append(with_values("int>2^24", case, large, rng, arity, 1))
    return first + map_all(more, control, 400)
