import idlemesh
import numpy as np
import pytest
import torch
import torch.nn.functional as F
import transformers as T
from cases import SMALL
from eager import billed_flop
from idlemesh._format import onnx
from idlemesh._inference import map as _map
from torch import nn

INF, NAN = float("inf"), float("nan")


def test_results_keep_their_order_across_shapes_shards_and_jobs(monkeypatch):
    monkeypatch.setattr(_map, "_TASK_BATCHES", 2)
    model = T.BertModel(T.BertConfig(**SMALL, vocab_size=100)).eval()
    batches = []
    for length in (5, 9, 5, 7, 9, 5, 5):
        mask = torch.ones(2, length, dtype=torch.long)
        mask[1, 3:] = 0
        batches.append(T.BatchEncoding({"input_ids": torch.randint(100, (2, length)), "attention_mask": mask}))
    for got, batch in zip(idlemesh.map(model, iter(batches), shards=2), batches, strict=True):
        want = model(**batch)
        assert type(got) is type(want)
        torch.testing.assert_close(got.last_hidden_state, want.last_hidden_state, rtol=0, atol=1e-4)


class Operators(nn.Module):
    """Returns the results of many operators, on special values too."""

    def forward(self, x, special, index):
        a, b = special[:, None], special[None]
        written = x.clone()
        written[1, ::2], written[:, 1:3] = 5, x[:, :2]
        written[index[:2], :, 0] = x[:2, :, 1]
        written[x < -1] = 0
        written[index[:3] > 0] = written[0, 0, 0]
        tiny = x * 1e-7
        return {
            "precision": [tiny.log1p() / tiny, tiny.expm1() / tiny, F.softplus(x - 30).log(), (x * 0 + 1) % 0.1],
            "rounding": [torch.div(x * 0 + 1, 0.1, rounding_mode="floor"), (index * 100).byte().any()],
            "compare": [a > b, a >= b, a < b, a <= b, a == b, a != b, special.isnan(), special.isinf(), index > 0.5],
            "select": [torch.where(a > 0, a, b), special.masked_fill(special.isnan(), 3), x.clamp(-0.5, 0.2)],
            "logic": [(a > 0) & (b < 1) | ~(a < b), (a > 0) ^ (b > 0), (x > 0).any(1), (x > -2).all(), special.bool()],
            "reduce": [x.sum((0, 2)), x.mean(-1, True), x.max(), *x.min(1), x.argmax(2), x.std(1), (x > 0).sum()],
            "norm": [x.norm(dim=1), x.softmax(0), x.log_softmax(1), x.cumsum(1), F.normalize(x), x.logsumexp(1)],
            "arithmetic": [2 - x, x.abs() ** 1.5, x**3, 2**x, x % 0.7, (index - 2) // 2, (index - 2) % 3, index / 2],
            "shape": [
                x.flip(1),
                x.repeat(2, 1, 2),
                x.roll(1, 2),
                x.tril(),
                F.pad(x, (1, -1, 0, 2), value=2),
                *x.chunk(2),
            ],
            "strides": [x.transpose(0, 2).as_strided((3, 3), (7, 2), 4), x[1].unfold(1, 3, 2), x.diagonal(0, 1, 2)],
            "index": [x[index], x[:, index], x[index, :, index], x[:, index, index], x.index_select(2, index), written],
            "scatter": [x.index_put((index,), x[index], True), x.scatter(1, index.expand(3, 4).unsqueeze(2), 7.0)],
            "image": [F.max_pool2d(x, 2, ceil_mode=True), F.interpolate(x[None], size=(7, 6), mode="bilinear")],
            "activation": [
                F.elu(x),
                F.softplus(x),
                F.hardswish(x),
                F.mish(x),
                F.gelu(x, approximate="tanh"),
                x.expm1(),
            ],
        }


def test_operators_follow_pytorch():
    batch = torch.randn(3, 4, 5), torch.tensor([-INF, -1, 0, 1, INF, NAN]), torch.tensor([2, 0, 1, 2])
    (got,) = idlemesh.map(Operators(), [batch])
    torch.testing.assert_close(got, Operators()(*batch), equal_nan=True, rtol=1e-4, atol=1e-5)


def test_onnx_file_takes_dicts_tuples_and_tensors(tmp_path):
    graph = onnx.graph([onnx.node("Neg", ["a/b"], ["c/d"])], ["c/d"], {"a/b": np.dtype("float32")})
    onnx.save(tmp_path / "neg.onnx", graph)
    batches = [{"a/b": np.full(1, 1, np.float32)}, (np.full(2, 2, np.float32),), torch.full([3], 3.0)]
    results = idlemesh.map(tmp_path / "neg.onnx", batches, shards=8)
    assert [result["c/d"].tolist() for result in results] == [[-1], [-2, -2], [-3, -3, -3]]
    with pytest.raises(idlemesh.InvalidInput, match='no input "x"'):
        list(idlemesh.map(tmp_path / "neg.onnx", [{"x": np.zeros(1)}]))
    with pytest.raises(idlemesh.InvalidInput, match="but a batch has 2"):
        list(idlemesh.map(tmp_path / "neg.onnx", [(np.zeros(1), np.zeros(1))]))
    (tmp_path / "cut.onnx").write_bytes((tmp_path / "neg.onnx").read_bytes()[:30])
    with pytest.raises(idlemesh.InvalidInput, match="truncated"):
        list(idlemesh.map(tmp_path / "cut.onnx", batches))


def test_list_is_quoted_whole_and_a_stream_per_batch():
    model, batches = nn.Linear(64, 64), list(torch.randn(6, 16, 64))
    whole, stream = idlemesh.map(model, batches, shards=2), idlemesh.map(model, (x for x in batches), shards=2)
    assert not whole.quote.per_batch and str(stream.quote).startswith("per batch: ") and not whole.jobs + stream.jobs
    torch.testing.assert_close(list(stream), [model(x) for x in batches])
    assert billed_flop(stream.jobs[0].status()) == whole.quote.kernel_flop == 6 * stream.quote.kernel_flop > 0


def test_leaving_the_loop_cancels_the_next_job(monkeypatch):
    monkeypatch.setattr(_map, "_TASK_BATCHES", 1)
    model = nn.Sequential(nn.Embedding(1, 1024), *[nn.Linear(1024, 1024)] * 100, nn.Linear(1024, 1))
    results = idlemesh.map(model, [torch.zeros(n, dtype=torch.long) for n in (1, 32768)])  # The second takes 7 TFLOP.
    jobs, _ = results.jobs, next(results)
    del results
    with pytest.raises(idlemesh.JobFailed, match="cancel"):
        jobs[1].wait()


def test_module_that_changes_its_buffers_is_refused():
    with pytest.raises(idlemesh.Unsupported, match="eval"):
        list(idlemesh.map(nn.BatchNorm1d(2), [torch.randn(4, 2)]))
    assert list(idlemesh.map(nn.ReLU(), [])) == []
