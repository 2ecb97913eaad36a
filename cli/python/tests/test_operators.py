"""Compares expressions that once gave wrong values, and common operators with their gradients, with eager PyTorch."""

from pathlib import Path

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from eager import billed_flop
from idlemesh._format.onnx import Initializers
from idlemesh._lower.encode import encode
from idlemesh._lower.passes import trace
from opinfo_cases import leaves, weights
from torch import nn

T, INF, NAN = torch.tensor, float("inf"), float("nan")


class Expressions(nn.Module):
    """Evaluates all cases in one job. Each is a function and its tensors."""

    def __init__(self, cases):
        super().__init__()
        self.functions = {name: function for name, (function, *_) in cases.items()}

    def forward(self, **arguments):
        return {name: self.functions[name](*tensors) for name, tensors in arguments.items()}


def run(cases):
    """Returns the results on the mesh and in eager PyTorch, and checks that the quote was exact."""
    model, batch = Expressions(cases), {name: tensors for name, (_, *tensors) in cases.items()}
    results = idlemesh.map(model, [batch, batch], progress=False)
    quote = results.quote
    traced, replayed = results
    torch.testing.assert_close(replayed, traced, rtol=0, atol=0, equal_nan=True)
    assert billed_flop(results.jobs[0].status()) == quote.kernel_flop
    return traced, model(**batch)


def assert_follow_pytorch(cases):
    torch.testing.assert_close(*run(cases), rtol=1e-4, atol=1e-5, equal_nan=True)


def with_gradients(function):
    def differentiate(*tensors):
        with torch.enable_grad():
            tensors = [t.detach().requires_grad_(t.is_floating_point()) for t in tensors]
            results = leaves(function(*tensors))
            loss = sum((r * weights(r)).sum() for r in results if r.requires_grad)
            gradients = torch.autograd.grad(loss, [t for t in tensors if t.requires_grad])
        return [r.detach() for r in results], gradients

    return differentiate


def test_values_that_are_not_finite():
    rows = T([[INF, 0.0, 1.0], [-INF, -INF, -INF], [1.0, NAN, 3.0], [-INF, 2.0, 1.0], [NAN, INF, NAN]])
    assert_follow_pytorch(
        {
            "an overflowed loss": (F.cross_entropy, T([[INF, 0.0]]), T([0])),
            "softmax of a temporary": (lambda x: [(x * 2).softmax(1), (x * 2).log_softmax(1), x.softmax(0)], rows),
            "softmax of a live tensor": (lambda x: [x.softmax(1), x.log_softmax(1), x + 1], rows),
            "attention's softmax": (lambda x: torch.ops.aten._safe_softmax(x, 1), rows),
            "argmax of NaN": (lambda x: [x.argmax(1), x.argmin(1), *x.max(1), x.argmax()], rows),
            "order": (lambda x: [*x.sort(stable=True), x.topk(2)[0], x.topk(2, largest=False)[0]], rows),
            "elementwise": (lambda x: [x.relu(), x.sign(), x // 2, 3 // x], rows),
        }
    )


def test_large_numbers():
    large = T([123456789, -(2**62) - 1, 2**24 + 1])
    assert_follow_pytorch(
        {
            "the sine of a timestamp": (lambda x: [x.sin(), x.cos()], T([1.7e9, 1.0, -3e38, INF])),
            "a large ID under a mask": (lambda n, x: torch.where(x > 0, n, -1), large, T([1.0, 1.0, -1.0])),
            "a count times a large number": (lambda x: (x > 0).sum() * 123456789 + 1, torch.ones(3)),
            "a position beside a large ID": (lambda n, x: torch.cat([x.argmax(0, True), n]), large, torch.ones(3)),
            "sums": (lambda n: [n.scatter_add(0, T([0, 0, 2]), n), n.cumsum(0), n.abs(), -n, n**3], large),
            "a bit mask": (lambda n: [n & 1, n | 6, n ^ 5, ~n, n << 3, n >> 2], torch.cat([T([2, 3]), large])),
        }
    )


def write_through_views(x):
    y = x.t() * 1
    row, diagonal = y[1], y.diagonal()
    diagonal.mul_(2)
    y.unfold(1, 2, 2).add_(1)
    y.t()[::2].split(1)[1].zero_()
    row.unsqueeze_(0).sub_(diagonal)
    torch.add(x[0], 1, out=y[2])
    return y, row, diagonal, y.as_strided((2, 2), (3, 1), 1)


def test_views_see_changes_in_place():
    x = torch.arange(9.0).view(3, 3)
    assert_follow_pytorch(
        {
            "after a scatter": (lambda x: (x.t() * 1).scatter_(1, T([[0], [0], [0]]), -1.0).diagonal(1), x),
            "through other views": (write_through_views, x),
        }
    )


def test_common_operators_and_their_gradients():
    volume, image, matrix = torch.randn(2, 4, 5, 6, 7), torch.randn(2, 3, 7, 9), torch.randn(6, 5)
    filters, index = torch.randn(4, 2, 3, 2, 3), torch.randint(4, (6, 5))
    cases = {
        "conv3d": (lambda x, w, b: F.conv3d(x, w, b, (2, 1, 2), 1, (2, 1, 1), 2), volume, filters, torch.randn(4)),
        "conv_transpose3d": (lambda x, w: F.conv_transpose3d(x, w, None, 2, 1, 1, 2), volume, filters),
        "max_pool3d": (lambda x: F.max_pool3d(x, 3, 2, 1, ceil_mode=True, return_indices=True), volume),
        "avg_pool3d": (lambda x: F.avg_pool3d(x, (2, 3, 2), 2, 1, ceil_mode=True), volume),
        "adaptive 2-D": (lambda x: [F.adaptive_avg_pool2d(x, (3, 4)), F.adaptive_max_pool2d(x, (4, 2), True)], image),
        "adaptive 3-D": (lambda x: [F.adaptive_avg_pool3d(x, 4), F.adaptive_max_pool3d(x, (2, 4, 3))], volume),
        "order": (lambda x: [x.topk(2), x.topk(3, 0, False), x.sort(0, True), x.roll((1, 2), (0, 1))], matrix),
        "weight_norm": (lambda v, g: torch._weight_norm(v, g, 2), torch.randn(4, 3, 5), torch.randn(1, 1, 5)),
        "ctc_loss": (
            lambda x, y, n: [F.ctc_loss(x.log_softmax(2), y, *lengths) for lengths in ((n, n - 3), ([6, 4], [3, 0]))],
            torch.randn(6, 2, 4),
            T([[1, 1, 3], [2, 3, 1]]),
            T([6, 5]),
        ),
        "resampling": (lambda x: [F.interpolate(x, (5, 11), mode=mode) for mode in ("nearest", "bicubic")], image),
        "margins": (lambda x, i: [F.multi_margin_loss(x, i[:, 0]), F.multilabel_margin_loss(x, i - 1)], matrix, index),
        "optimizers": (
            lambda x, y, s: [x.lerp(y, s), x.lerp(y, 0.9), x.addcmul(y, s, value=2), x.addcdiv(y, s), x.clamp(-s, s)],
            matrix,
            torch.randn(6, 5),
            T(0.3),
        ),
    }
    for kind in ("sum", "mean", "amax", "amin"):
        cases[kind] = (
            lambda x, i, y, kind=kind: [x.scatter_reduce(0, i, y, kind, include_self=s) for s in (True, False)],
            matrix,
            index,
            torch.randn(6, 5),
        )
    assert_follow_pytorch({name: (with_gradients(function), *tensors) for name, (function, *tensors) in cases.items()})


@pytest.mark.since_pytorch(2, 10)
def test_grouped_matmul_with_uneven_and_empty_groups():
    multiply = with_gradients(lambda rows, matrices, ends: F.grouped_mm(rows, matrices.mT, offs=ends))
    rows, matrices = torch.randn(12, 8), torch.randn(4, 16, 8)
    ends = [[3, 6, 9, 12], [0, 0, 0, 12], [1, 2, 3, 12], [4, 4, 11, 12], [12, 12, 12, 12]]
    assert_follow_pytorch({str(own): (multiply, rows, matrices, T(own, dtype=torch.int32)) for own in ends})


def test_elementwise_chains_are_fused():
    def update(p, g, v, rate):
        v = v.clone().mul_(0.9).addcmul_(g, g, value=0.1)
        return p - rate * (g / v.sqrt().add_(1e-8)).clamp(-1, 1), v, (p**2).sub(g, alpha=3).abs().rsqrt()

    tensors = [*torch.rand(3, 64, 64), T(0.1)]
    assert_follow_pytorch({"update": (update, *tensors)})
    nodes = encode(trace(update, tensors), list("pgvr"), "", Initializers(Path())).nodes
    assert len(nodes) == 4


def test_random_operators_have_their_distributions():
    def draw(p):
        samples = p.new_empty(4000)
        return {
            "uniform": samples.clone().uniform_(2, 4).mean(),
            "normal": samples.clone().normal_(1, 0.5).std(),
            "exponential": samples.clone().exponential_(2).mean(),
            "odd integers": (torch.randint(2**40, (4000,)) % 2).float().mean(),
            "with replacement": F.one_hot(p.multinomial(4000, True), 3).float().mean(0),
            "without replacement": F.one_hot(p.expand(4000, 3).multinomial(2)[:, 0], 3).float().mean(0),
            "permutation": torch.randperm(50).sort()[0],
        }

    p = T([0.2, 0.0, 0.8])
    (got,) = idlemesh.map(Expressions({"p": (draw,)}), [{"p": [p]}], progress=False)
    torch.testing.assert_close(got["p"], draw(p), rtol=0, atol=0.06)


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda x: x.det(), "lacks the operator aten._linalg_det"),
        (lambda x: x.to(torch.complex64).abs(), "complex64"),
        (lambda x: x.to(torch.float8_e4m3fn).float(), "float8"),
        (lambda x: x.view(torch.int32), "lacks the operator aten.view.dtype"),
        (lambda x: F.conv1d(x.long()[None], x.long()[..., None]), "only on floating-point tensors"),
        (lambda x: x[x > torch.rand_like(x)], "depends on a tensor's value"),
    ],
)
def test_refusal_names_the_source_line(function, message):
    with pytest.raises(idlemesh.Unsupported, match=rf"(?s){message}.*test_operators.py, line \d+: \(lambda x"):
        list(idlemesh.map(Expressions({"x": (function,)}), [{"x": [torch.ones(2, 2)]}], progress=False))


def test_unused_result_of_a_missing_operator_is_dropped():
    assert_follow_pytorch({"unused": (lambda x: [x.det(), x + 1][1], torch.ones(2, 2))})


def test_selection_by_a_mask_of_the_batch_follows_pytorch():
    assert_follow_pytorch({"selection": (lambda x: x[x > 0].cumsum(0), torch.linspace(-1, 2, 6).view(2, 3))})


BY_INDEX = {
    "embedding": lambda x, i: F.embedding(i, x),
    "embedding_bag": lambda x, i: F.embedding_bag(i[None], x),
    "cross_entropy": lambda x, i: F.cross_entropy(x, i),
    "multi_margin_loss": lambda x, i: F.multi_margin_loss(x, i),
    "index_select": lambda x, i: x.index_select(1, i),
    "scatter": lambda x, i: x.scatter(1, i[:, None], 1.0),
    "index_add": lambda x, i: x.index_add(0, i, x),
    "index_copy": lambda x, i: x.index_copy(0, i, x),
}


@pytest.mark.parametrize("name", BY_INDEX)
def test_negative_index_is_an_error_where_pytorch_refuses_it(name):
    x, model = torch.randn(3, 3), Expressions({name: (BY_INDEX[name],)})
    good, bad = {name: [x, T([0, 1, 2])]}, {name: [x, T([0, -1, 1])]}
    with pytest.raises((IndexError, RuntimeError)):
        model(**bad)
    with pytest.raises(idlemesh.Error, match="index -1 is out of range for an axis of length 3"):
        list(idlemesh.map(model, [good, bad], progress=False))


def test_negative_index_counts_from_the_end_where_pytorch_accepts_it():
    functions = {
        "index": lambda x, i: x[i],
        "index_put": lambda x, i: x.index_put((i,), x[:2]),
        "index_fill": lambda x, i: x.index_fill(1, i, 7),
        "take": torch.take,
        "put": lambda x, i: x.put(i, x[0, :2]),
        "ignore_index": lambda x, i: F.cross_entropy(x[:2], i, ignore_index=-1),
    }
    assert_follow_pytorch({name: (f, torch.randn(3, 3), T([0, -1])) for name, f in functions.items()})


def quote_of(function, x):
    return idlemesh.map(Expressions({"f": (function,)}), [{"f": [x]}], progress=False).quote
