"""Code of PyTorch and of other libraries that looks at values, keeps tensors or wraps its parts."""

import copy
import ctypes

import idlemesh
import peft
import pytest
import torch
import transformers as T
from cases import SMALL, own_loss
from eager import train_locally, train_on_mesh
from torch import nn


def assert_sgd_follows_pytorch(model, loss_fn, batches, wrap=lambda optimizer: optimizer):
    local, first = copy.deepcopy(model), copy.deepcopy(model.state_dict())
    got = train_on_mesh(model, loss_fn, wrap(torch.optim.SGD(model.parameters(), 0.1)), batches)
    want = train_locally(local, loss_fn, torch.optim.SGD(local.parameters(), 0.1), batches)
    assert got == pytest.approx(want, rel=1e-4)
    torch.testing.assert_close(model.state_dict(), local.state_dict(), rtol=1e-3, atol=1e-5)
    assert all(not p.equal(first[name]) for name, p in model.named_parameters() if p.requires_grad)
    return local


@pytest.mark.parametrize("reentrant", [True, False])
@pytest.mark.campaign("pytorch")
def test_lora_trains_under_gradient_checkpointing(reentrant):
    base = T.LlamaForSequenceClassification(T.LlamaConfig(**SMALL, vocab_size=50, pad_token_id=0, use_cache=False))
    base.gradient_checkpointing_enable({"use_reentrant": reentrant})
    model = peft.get_peft_model(base, peft.LoraConfig(task_type="SEQ_CLS", r=2, init_lora_weights=False)).train()
    batches = [{"input_ids": torch.randint(1, 50, (4, 6)), "labels": torch.randint(2, (4,))} for _ in range(3)]
    assert_sgd_follows_pytorch(model, own_loss, batches)


class Running(nn.Linear):
    def __init__(self):
        super().__init__(4, 4)
        self.memory = None

    def forward(self, x):
        y = super().forward(x) + (0 if self.memory is None else self.memory.mean(0))
        self.memory = y.detach()
        return y


def test_tensor_in_an_attribute_is_carried_by_train_and_refused_by_map():
    model, batches = Running(), [torch.randn(n, 4) for n in (3, 3, 3, 3, 2, 3, 3, 2)]
    local = assert_sgd_follows_pytorch(model, lambda m, x: m(x).square().mean(), batches)
    torch.testing.assert_close(model.memory, local.memory)
    with pytest.raises(idlemesh.Unsupported, match="carries memory"):
        next(idlemesh.map(model, batches[:1]))


class Cached(nn.Linear):
    ramp = None

    def forward(self, x):
        if self.ramp is None:
            self.ramp = torch.arange(4.0) / 4
        return super().forward(x) + self.ramp


@pytest.mark.filterwarnings("error")
def test_cache_that_a_trace_fills_is_not_left_in_the_model():
    model, batches = Cached(4, 4), [torch.ones(2, 4), torch.ones(1, 4)]
    got = list(idlemesh.map(model, batches))
    assert model.ramp is None
    torch.testing.assert_close(got, [model(x) for x in batches])


class Hooked(nn.Linear):
    """Installs a hook in its first call, as transformers 5 does to capture outputs."""

    def __call__(self, x):
        if not getattr(self, "_has_hook", False):
            self.register_forward_hook(lambda module, inputs, output: 2 * output)
            self._has_hook = True
        return super().__call__(x)


@pytest.mark.filterwarnings("error")
def test_hook_that_a_step_installs_is_not_left_in_the_model():
    model, x = Hooked(4, 4), torch.randn(3, 4)
    local = assert_sgd_follows_pytorch(model, lambda m, x: m(x).square().mean(), [x] * 5)
    assert not model._forward_hooks
    torch.testing.assert_close(model(x), local(x))


class FilledDirectly(nn.Module):
    """Writes a tensor's memory without an operator, as PyTorch's C++ code does for a list of numbers."""

    def forward(self, x):
        factors, values = torch.empty(2), (ctypes.c_float * 2)(3, 4)
        ctypes.memmove(factors.data_ptr(), values, ctypes.sizeof(values))
        return x * factors


def test_tensor_that_is_filled_without_an_operator_keeps_its_elements():
    (got,) = idlemesh.map(FilledDirectly(), [torch.ones(2)], compare=False)
    assert got.tolist() == [3, 4]


@pytest.mark.campaign("pytorch")
def test_transformer_with_masks():
    model = nn.Transformer(8, 2, 1, 1, 16, dropout=0, batch_first=True)
    padding, causal = torch.arange(4) >= torch.tensor([[4], [2]]), torch.ones(4, 4, dtype=torch.bool).triu(1)
    batch = {"src": torch.randn(2, 4, 8), "tgt": torch.randn(2, 4, 8), "tgt_mask": causal}
    batch |= {"src_key_padding_mask": padding, "memory_key_padding_mask": padding}

    def loss_fn(model, batch):
        generated = nn.Transformer.generate_square_subsequent_mask(4).isinf()
        return (model(**batch, src_mask=generated) - batch["tgt"]).square().mean()

    assert_sgd_follows_pytorch(model, loss_fn, [batch] * 2)
    (got,) = idlemesh.map(model.eval(), [batch])
    torch.testing.assert_close(got, model(**batch), rtol=1e-4, atol=1e-5)


@pytest.mark.campaign("pytorch")
def test_train_takes_an_optimizer_in_the_wrapper_of_accelerate():
    from accelerate import Accelerator

    model, batches = nn.Linear(2, 1), [torch.randn(3, 2) for _ in range(5)]
    assert_sgd_follows_pytorch(model, lambda m, x: m(x).square().mean(), batches, Accelerator(cpu=True).prepare)


def test_map_yields_the_results_before_a_failed_batch():
    model, got = nn.Embedding(10, 4), []
    with pytest.raises(idlemesh.JobFailed, match="000040"):
        got.extend(idlemesh.map(model, [torch.tensor([1, 2])] * 40 + [torch.tensor([1, 99])] + [torch.tensor([1, 2])]))
    torch.testing.assert_close(got, [model(torch.tensor([1, 2]))] * 40)
