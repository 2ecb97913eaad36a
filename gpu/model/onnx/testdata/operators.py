"""Checks the operators that Debian's conformance cases lack: newer ones against the cases of the onnx package, and those
of onnxruntime's optimisers against onnxruntime. All cases of a kind form one graph, which runs as one job.
"""

import importlib
import sys
import tempfile

import minilm
import numpy as np
import onnx
import onnxruntime
from onnx import helper, numpy_helper
from runners import Mesh, Reference

RNG = np.random.default_rng(0)


class Cases:
    """A graph of independent nodes."""

    def __init__(self):
        self.nodes, self.feeds, self.weights, self.want = [], {}, [], {}

    def add(self, name, node, inputs, outputs):
        for names in node.input, node.output:
            names[:] = [value and f"{name}.{value}" for value in names]
        node.name = name
        self.nodes.append(node)
        for value, array in zip(filter(None, node.input), inputs, strict=True):
            if array.dtype == np.int8:  # Quantized weights take another path if they are constant.
                self.weights.append(numpy_helper.from_array(array, value))
            else:
                self.feeds[value] = array
        self.want.update(zip(filter(None, node.output), outputs))

    def save(self, path):
        inputs = [
            helper.make_tensor_value_info(name, helper.np_dtype_to_tensor_dtype(x.dtype), x.shape)
            for name, x in self.feeds.items()
        ]
        outputs = [helper.make_empty_tensor_value_info(name) for name in self.want]
        graph = helper.make_graph(self.nodes, "cases", inputs, outputs, self.weights)
        opsets = [helper.make_opsetid("", 23), helper.make_opsetid("com.microsoft", 1)]
        onnx.save(helper.make_model(graph, opset_imports=opsets, ir_version=10), path)
        return path


def agree(title, got, want):
    def close(x, y):
        tolerance = 4e-3 if y.dtype == np.float16 else 1e-4
        return x.shape == y.shape and np.allclose(x, y, tolerance, tolerance, equal_nan=True)

    wrong = [name for name in want if not close(got[name], want[name])]
    print(f"{title}: {len(want) - len(wrong)} of {len(want)} outputs agree", *wrong)
    return len(want) > 0 and not wrong


def check_standard(path):
    for module in "attention", "rotaryembedding", "gridsample":  # Importing a module registers its cases.
        importlib.import_module("onnx.backend.test.case.node." + module)
    cases = Cases()
    for case in sys.modules["onnx.backend.test.case.node"]._NodeTestCases:
        inputs, outputs = case.data_sets[0]
        if "expanded" not in case.name and all(x.dtype.name != "bfloat16" for x in inputs):  # .npy has no bfloat16.
            cases.add(case.name, case.model.graph.node[0], inputs, outputs)
    return agree(f"{len(cases.nodes)} cases of onnx", Mesh(cases.save(path)).run(cases.feeds), cases.want)


def f(*shape):
    return RNG.normal(size=shape).astype(np.float32)


def integers(dtype, low, high, *shape):
    return RNG.integers(low, high, shape).astype(dtype)


def contrib_cases():
    cases = Cases()

    def add(op, *inputs, outputs=("y",), domain="com.microsoft", **attributes):
        names = ["" if x is None else f"x{i}" for i, x in enumerate(inputs)]
        node = helper.make_node(op, names, outputs, domain=domain, **attributes)
        cases.add(f"{op}{len(cases.nodes)}", node, [x for x in inputs if x is not None], [None] * len(outputs))

    x, lengths, with_sum = f(2, 5, 16), np.array([5, 3], np.int32), ("y", "", "", "sum")
    mask = (np.arange(5) < lengths[:, None]).astype(np.int32)
    add("Gelu", x)
    add("QuickGelu", x)
    add("BiasGelu", x, f(16))
    add("FastGelu", x, f(16))
    add("SimplifiedLayerNormalization", x, f(16), domain="", epsilon=0.1, axis=-1)
    add("SkipLayerNormalization", x, f(2, 5, 16), f(16), f(16), f(16), outputs=with_sum)
    add("SkipSimplifiedLayerNormalization", x, f(5, 16), f(16), f(16), outputs=with_sum, epsilon=0.1)
    tables = f(9, 16), f(7, 16), f(2, 16), f(16), f(16)
    add("EmbedLayerNormalization", integers(np.int32, 0, 9, 2, 5), mask, *tables, mask, outputs=("y", "n", "sum"))
    add("FusedMatMul", f(4, 2, 3), f(2, 5, 4), alpha=0.5, transA=1, transB=1, transBatchA=1)
    add("FusedGemm", f(3, 4), f(5, 4), f(5), transB=1, activation="LeakyRelu", activation_alpha=0.2)
    convolution = f(1, 2, 5, 5), f(3, 2, 3, 3), f(3), f(1, 3, 3, 3)
    add("FusedConv", *convolution, activation="Clip", activation_params=[-1.0, 2.0])
    # Without VNNI, onnxruntime's products saturate unless the weights have 7 bits.
    weights, zeros = integers(np.int8, -64, 64, 16, 6), integers(np.int8, -3, 3, 6)
    add("DynamicQuantizeMatMul", x, weights, f(6), zeros, f(6))
    add("MatMulIntegerToFloat", integers(np.uint8, 0, 256, 3, 16), weights, f(1), f(6), np.uint8([7]), zeros, f(6))
    projection = f(16, 48) / 4, f(48)
    add("Attention", x, *projection, lengths, num_heads=2)
    add("Attention", x, *projection, mask, None, f(1, 2, 5, 5), num_heads=2, scale=0.1, qkv_hidden_sizes=[12, 12, 24])
    add("Attention", x, *projection, None, f(2, 2, 2, 3, 8), num_heads=2, unidirectional=1, outputs=("y", "present"))
    add("MultiHeadAttention", f(2, 3, 16), x, f(2, 5, 8), f(40), mask, num_heads=2)
    add("MultiHeadAttention", x, f(2, 2, 7, 8), f(2, 2, 7, 8), np.append(f(16), f(32) * 0), num_heads=2)
    cache = None, None, None, f(2, 2, 3, 8), f(2, 2, 3, 8)
    add("MultiHeadAttention", x, x, x, *cache, num_heads=2, unidirectional=1, outputs=("y", "keys", "values"))
    add("RotaryEmbedding", x, np.array([2]), f(9, 4), f(9, 4), interleaved=1)
    add("RotaryEmbedding", x, integers(np.int64, 0, 9, 2, 5), f(9, 2), f(9, 2), num_heads=2, rotary_embedding_dim=4)
    add("STFT", f(2, 50, 1), np.array(7), f(20), domain="")
    add("STFT", f(1, 16, 2), np.array(7), None, np.array(16), domain="", onesided=0)
    return cases


def check_contrib(path):
    cases = contrib_cases()
    return agree("onnxruntime's operators", Mesh(cases.save(path)).run(cases.feeds), Reference(path).run(cases.feeds))


def check_optimised(path):
    options, feeds = onnxruntime.SessionOptions(), minilm.encode(minilm.SENTENCES)
    options.graph_optimization_level = onnxruntime.GraphOptimizationLevel.ORT_ENABLE_EXTENDED
    options.optimized_model_filepath = path
    onnxruntime.InferenceSession(minilm.download(), options)
    fused = sorted({node.op_type for node in onnx.load(path).graph.node if node.domain})
    return agree(f"MiniLM with {fused}", Mesh(path).run(feeds), Reference(path).run(feeds)) and len(fused) > 0


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as work:
        results = [check(f"{work}/model.onnx") for check in (check_standard, check_contrib, check_optimised)]
    sys.exit(not all(results))
