"""Tests the rewrites that save passes over memory. Each must apply where it should, and keep PyTorch's gradients."""

import math
from collections import Counter

import pytest
import torch
import torch.nn.functional as F
from idlemesh._lower.passes import trace
from idlemesh._lower.patterns import operator_of
from idlemesh._ops.attention import attention
from test_memory import Probe, assert_gradients_follow_pytorch
from transformers.models.llama.modeling_llama import repeat_kv, rotate_half


def rotary(shape, rotate=rotate_half):
    """Returns RoPE with tables of a shape. Their halves differ, unlike those of a real model."""
    angles = torch.arange(math.prod(shape)).view(shape).float()

    def function(x):
        x = x.transpose(1, 2)
        return x * angles.cos() + rotate(x) * angles.sin()

    return function


def rotate_quarter(x):
    return torch.cat([-x[..., 2:], x[..., :2]], -1)


def grouped_attention(q, k, v):
    """Its second sequence starts with padding, so that its first queries see no key."""
    length = q.shape[2]
    is_token = torch.arange(length) >= torch.tensor([0, 3]).view(2, 1, 1, 1)
    mask = torch.ones(length, length, dtype=torch.bool).tril() & is_token
    attend = attention if isinstance(q, torch._subclasses.FakeTensor) else F.scaled_dot_product_attention
    return attend(q, repeat_kv(k, 3), repeat_kv(v, 3), mask)


def attention_with_other_reader(q, k, v):
    attend = attention if isinstance(q, torch._subclasses.FakeTensor) else F.scaled_dot_product_attention
    keys = repeat_kv(k, 3)
    return attend(q, keys, repeat_kv(v, 3)) + keys


def lora(x, weight, down, up):
    return F.linear(x, weight) + F.linear(F.linear(x, down), up) * 0.3


def product_with_two_readers(x, weight):
    product = x @ weight
    return (x + product) * product.detach()


def rms_norm(x, weight=1.5, axis=-1):
    return weight * (x * (x.pow(2).mean(axis, keepdim=True) + 0.01).rsqrt())


def clipped(*tensors):
    return sum(x.sum() for x in tensors) / torch.nn.utils.get_total_norm([x.detach().t() for x in tensors])


FUSED_NORM = {"RMSNormBackward": 1, "rsqrt": 0}
HEADS = (2, 6, 300, 4), (2, 2, 300, 4), (2, 2, 300, 4)
CASES = {
    "SwiGLU": (lambda gate, up: F.silu(gate) * up, [(3, 37), (3, 37)], {"SwiGLU": 1, "SwiGLUBackward": 1, "silu": 0}),
    "SwiGLU of one tensor": (lambda x: F.silu(x) * x, [(5000,)], {"SwiGLU": 1}),
    "a broadcast gate": (lambda gate, up: F.silu(gate) * up, [(37,), (3, 37)], {"SwiGLU": 0, "SwiGLUBackward": 0}),
    "rotary": (rotary((2, 1, 5, 8)), [(2, 5, 3, 8)], {"Rotary": 2}),
    "rotary with tables of two axes": (rotary((5, 8)), [(2, 5, 3, 8)], {"Rotary": 2}),
    "unequal parts": (rotary((5, 8), rotate_quarter), [(2, 5, 3, 8)], {"Rotary": 0}),
    "repeated heads": (grouped_attention, HEADS, {"sum": 0}),
    "repeated heads with another reader": (attention_with_other_reader, HEADS, {"sum": 2}),
    "LoRA": (lora, [(2, 7, 9), (5, 9), (3, 9), (5, 3)], {"add": 0, "mul": 0}),
    "RMSNorm": (rms_norm, [(2, 5, 37), (37,)], FUSED_NORM),
    "RMSNorm with a residual": (lambda x: x + rms_norm(x, torch.arange(9.0)), [(600, 9)], FUSED_NORM | {"mul": 0}),
    "RMSNorm with a weight for each row": (rms_norm, [(5, 5), (5, 1)], FUSED_NORM),
    "RMSNorm of columns": (lambda x: rms_norm(x, axis=0), [(5, 5)], {"RMSNorm": 0, "RMSNormBackward": 0}),
    "the norms of clipping": (clipped, [(3,), (90, 100), (4096,), ()], {"Norms": 1}),
    "a product with two readers": (product_with_two_readers, [(4, 4), (4, 4)], {"add": 1}),
}


@pytest.mark.parametrize("name", CASES)
def test_rewrite_applies_where_it_should(name):
    function, shapes, want = CASES[name]

    def step(gradient, *operands):
        with torch.enable_grad():
            result = function(*(x.requires_grad_() for x in operands))
            return [result, *torch.autograd.grad(result, operands, gradient, allow_unused=True)]

    operands = [torch.zeros(shape) for shape in shapes]
    counts = Counter(map(operator_of, trace(step, [function(*operands), *operands]).graph.nodes))
    assert {operator: counts[operator] for operator in want} == want


@pytest.mark.usefixtures("unquoted")
def test_rewritten_gradients_follow_pytorch():
    probes = {name: Probe(function, *shapes) for name, (function, shapes, _) in CASES.items()}
    assert_gradients_follow_pytorch(probes)


def test_choice_of_the_accumulating_product_ignores_lengths():
    def operators(length):
        operands = [torch.zeros(length, 8), torch.zeros(8, 8)]
        graph = trace(lambda x, weight: [x @ weight + (x @ x.T).softmax(-1) @ x], operands).graph
        return list(map(operator_of, graph.nodes))

    assert operators(3) == operators(30)
