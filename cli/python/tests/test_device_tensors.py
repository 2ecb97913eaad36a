"""A tensor on the mesh behaves as it does here, whatever the script does with it."""

import copy
import io
import pickle
import threading
import warnings

import numpy as np
import pytest
import safetensors.torch
import torch
import torch.nn.functional as F
from devices import SharedLink, on_mesh, run_both
from torch import nn
from torch.utils.checkpoint import checkpoint


@pytest.fixture(scope="module")
def link():
    link = SharedLink()
    yield link
    link.end()


def network():
    return nn.Sequential(nn.Linear(4, 8), nn.LayerNorm(8), nn.Tanh(), nn.Linear(8, 3)).to("cpu")


def step(model, optimizer, within=lambda loss: None):
    x = torch.randn(6, 4)
    loss = F.cross_entropy(model(x), x[:, :3].argmax(1))
    within(loss)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    return loss


def trained(steps=2):
    model = network()
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    for _ in range(steps):
        step(model, optimizer)
    return model


def output():
    """Returns a tensor that only the device has."""
    with torch.no_grad():
        return network()(torch.randn(6, 4))


def writes_through_views():
    y = output()
    row, column = y[1], y.t()[2]
    row.mul_(2)
    first = float(column.sum())
    column += 1
    y[y > 0.5] = 0
    y.unsqueeze_(0).transpose_(1, 2)
    return y, row, column, first, y.unbind(2), y.split(2, 1)


def host_tensor_changes_after_its_use():
    y, offset = output(), torch.zeros(3)
    sums = []
    for i in range(3):
        offset.numpy()[i] = i + 1
        sums.append(y + offset)
    return sums


def results_go_into_host_tensors():
    y, total, table = output(), torch.zeros(3), torch.zeros(2, 3)
    array = np.zeros(3, np.float32)
    earlier = table[0]
    total += y[0]
    table[0] = y[1]
    torch.from_numpy(array).add_(y[2])
    return total, table, earlier, torch.from_numpy(array), torch.add(y, 1, out=torch.empty(0))


def reads():
    y = output()
    numbers = [y[0, 0].item(), float(y[0, 1]), int(y.argmax()), bool(y.sum() > 0), [1, 2, 3][y[0].argmax()]]
    built = torch.tensor([y[0, 0], y[1, 1]]), torch.FloatTensor([y[2, 2]]), torch.from_numpy(np.asarray(y))
    return numbers, y.tolist(), built, float(f"{y[0, 0]:.3f}"), len(repr(y).splitlines()), torch.equal(y, y + 0)


def shapes_that_depend_on_values():
    y = output()
    z = y.clone()
    z[y[:, 0] > 0] = y[y[:, 0] > 0] * 2
    parts = y.tensor_split(y[0].argmax()[None] + 1)
    columns = y[:, torch.tensor([1, 0, 1]) > 0]
    return y.nonzero(), y[y > 0], y.argmax(1).unique(), y.masked_select(y < 0), z, parts, columns


def other_types():
    y = output()
    times = y.double() + 1.7e9
    counts = y.argmax(1) + (2**40 + 1)
    pairs = torch.view_as_real(torch.view_as_complex(y[:, :2].contiguous()).conj() * 1j)
    signs = y.clone()
    signs.view(torch.int32).bitwise_and_(2**31 - 1)
    width = y.to(torch.uint8).dtype.itemsize
    return (times - 1.7e9).float(), (counts * 3 % 7).tolist(), counts.tolist(), pairs, signs, width


def operators_that_the_mesh_lacks():
    model = network()
    for _ in range(2):
        y = model(torch.randn(6, 4))
        (torch.linalg.svdvals(y).sum() + torch.linalg.inv(y[:3]).tanh().sum() + y.kthvalue(2)[0].sum()).backward()
    return [p.grad for p in model.parameters()]


def saving_and_copying():
    model = trained()
    model[3].bias.note = "kept"
    file = io.BytesIO()
    torch.save(model.state_dict(), file)
    file.seek(0)
    twin = copy.deepcopy(model)
    step(model, torch.optim.SGD(model.parameters(), 0.1))
    assert isinstance(twin[0].weight, nn.Parameter) and model[3].bias.note == "kept"
    stored = safetensors.torch.load(safetensors.torch.save(model.state_dict()))
    return torch.load(file), twin.state_dict(), stored, pickle.loads(pickle.dumps(model)).state_dict()


def state_dict_from_before_the_move():
    model = nn.Linear(4, 3)
    weights, row = model.state_dict(), model.weight.detach()[1]
    step(model, torch.optim.SGD(model.parameters(), 0.1))
    return weights, row


def assignments_to_data():
    model = trained()
    model[0].weight.data = torch.ones(8, 4)
    model[0].bias.data -= 0.1 * model[0].bias.grad
    model[3].weight.data.clamp_(-0.1, 0.1)
    host = torch.zeros(3)
    host.data = model[3].bias.data
    model.load_state_dict({"3.bias": torch.arange(3.0)}, strict=False)
    step(model, torch.optim.SGD(model.parameters(), 0.1))
    return model.state_dict(), host


def hooks_from_before_the_move():
    model, seen = nn.Linear(4, 3), []
    model.weight.register_hook(lambda gradient: gradient * 2)
    model.bias.register_post_accumulate_grad_hook(lambda p: seen.append(p.grad.tolist()))
    model(torch.randn(2, 4)).square().sum().backward()
    return model.weight.grad, seen


def wait_before_backward():
    model, losses = network(), []
    optimizer = torch.optim.AdamW(model.parameters(), 0.01)
    for _ in range(3):
        step(model, optimizer, lambda loss: losses.append(loss.item()))
    return losses, model.state_dict()


def gradient_of_a_gradient():
    model, x = network(), torch.randn(5, 4, requires_grad=True)
    (gradient,) = torch.autograd.grad(model(x).sum(), x, create_graph=True)
    gradient.square().sum().backward()
    return model[0].weight.grad, x.grad


def modes():
    model = trained()
    with torch.inference_mode():
        y = model(torch.randn(2, 4))
    return y, y.requires_grad, torch.is_grad_enabled()


def another_thread():
    model, results = trained(), []
    thread = threading.Thread(target=lambda: results.append(model(torch.ones(2, 4)).detach().tolist()))
    thread.start()
    thread.join()
    return results


def gradients_that_are_not_finite():
    model = network()
    optimizer = torch.optim.AdamW(model.parameters())
    (model(torch.randn(2, 4)).sum() * torch.nan).backward()
    optimizer.step()
    return model[3].bias


def recurrent_and_convolutional_layers():
    lstm, conv = nn.LSTM(4, 5, batch_first=True), nn.Sequential(nn.Conv2d(1, 2, 3), nn.BatchNorm2d(2), nn.MaxPool2d(2))
    sequences = nn.utils.rnn.pack_padded_sequence(torch.randn(2, 3, 4), [3, 2], batch_first=True)
    loss = lstm(torch.randn(2, 3, 4))[0].sum() + lstm(sequences)[1][0].sum()
    loss = loss + conv(torch.randn(2, 1, 6, 6)).square().sum()
    value = loss.item()
    loss.backward()
    return value, lstm.weight_hh_l0.grad, conv[1].weight.grad, conv.state_dict()


def attention_masks():
    layer = nn.Linear(4, 4)
    padding = (torch.arange(5) < torch.tensor([[5], [3]]))[:, None, None]
    triangle = torch.ones(5, 5, dtype=torch.bool).tril()
    q = layer(torch.randn(2, 2, 5, 4))
    masks = padding.expand(2, 1, 5, 5), padding & triangle, triangle, triangle.T, triangle[1:2] | torch.eye(5).bool()
    results = [F.scaled_dot_product_attention(q, q, q, mask) for mask in masks]
    sum(results).square().sum().backward()
    heads = q.view(2, 5, 2, 4).transpose(1, 2)
    merged = F.scaled_dot_product_attention(heads, heads, heads).transpose(1, 2).view(2, 5, 8)
    return results, merged, layer.weight.grad


def arrays_share_memory():
    model, total = nn.Sequential(nn.Linear(4, 4), nn.Linear(4, 3)), torch.zeros(3)
    earlier = model[0].bias.detach().numpy()
    optimizer = torch.optim.AdamW(model.parameters(), 0.1)
    step(model, optimizer)
    weight = model[1].weight.detach().numpy()
    for i in range(2):
        weight[i] = earlier[i] = 0
        total += step(model, optimizer).detach()
        total.numpy()[i] = 7
        model[1].bias.grad.numpy()[i] = 1
        optimizer.step()
    copied = model(torch.ones(4)).cpu().detach()
    copied.numpy()[0] = 2
    return model.state_dict(), torch.tensor(weight), torch.tensor(earlier), total, copied, copied.apply_(abs)


def gradient_through_a_copy_on_the_cpu():
    model = network()
    model(torch.randn(2, 4)).cpu().square().sum().backward()
    return model[0].weight.grad


def weights_in_another_layout():
    model = nn.Conv2d(3, 2, 2).to(memory_format=torch.channels_last)
    optimizer = torch.optim.Adam(model.parameters(), 0.1)
    for _ in range(3):
        optimizer.zero_grad()
        model(torch.randn(2, 3, 4, 4)).square().sum().backward()
        optimizer.step()
    return model.state_dict(), optimizer.state_dict()["state"]


def tied_weights():
    model = nn.Sequential(nn.Linear(4, 4), nn.Linear(4, 4))
    model[1].weight = model[0].weight
    with pytest.warns(UserWarning, match="duplicate"):
        optimizer = torch.optim.Adam([model[0].weight, model[1].weight], 0.1)
    step(model, optimizer)
    state = copy.deepcopy(model.state_dict())
    state["0.weight"].add_(1)
    return state


def update_of_a_copy():
    model = network()
    optimizer = torch.optim.AdamW(model.parameters(), 0.1)
    step(model, optimizer)
    model(torch.ones(4)).sum().backward()
    earlier = model[0].weight.data, optimizer.state_dict()["state"][0]["exp_avg"]
    model[0].weight.data = model[0].weight.data.clone()
    optimizer.load_state_dict(copy.deepcopy(optimizer.state_dict()))
    optimizer.step()
    return earlier, model.state_dict()


def backward_after_the_step():
    model = network()
    optimizer = torch.optim.Adam(model.parameters())
    loss = model(torch.randn(2, 4)).sum()
    loss.backward(retain_graph=True)
    optimizer.step()
    with pytest.raises(RuntimeError, match="modified by an inplace operation"):
        loss.backward()
    return loss


def sign_of_a_zero():
    y, zero = output(), torch.zeros(3)
    return y / zero, y / zero.neg_()


def snapshot_in_another_thread():
    y, copies = output(), []
    y = y if type(y) is torch.Tensor else y.cuda()
    thread = threading.Thread(target=lambda: copies.append(y.cpu() if type(y) is not torch.Tensor else y.clone()))
    thread.start()
    thread.join()
    return copies, y.add_(1)


def results_in_a_loaders_workers():
    labels = torch.zeros(6, dtype=torch.long)
    features = output()
    labels[:] = features.argmax(1)
    return list(torch.utils.data.DataLoader(torch.utils.data.TensorDataset(features, labels), 3, num_workers=1))


def exported_model():
    model, x = trained(), torch.ones(1, 4)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # PyTorch is retiring this function.
        return torch.ao.quantization.quantize_dynamic(model.cpu(), {nn.Linear})(x), model(x)


CASES = [
    arrays_share_memory,
    gradient_through_a_copy_on_the_cpu,
    weights_in_another_layout,
    tied_weights,
    update_of_a_copy,
    backward_after_the_step,
    sign_of_a_zero,
    snapshot_in_another_thread,
    results_in_a_loaders_workers,
    exported_model,
    writes_through_views,
    host_tensor_changes_after_its_use,
    results_go_into_host_tensors,
    reads,
    shapes_that_depend_on_values,
    other_types,
    operators_that_the_mesh_lacks,
    saving_and_copying,
    state_dict_from_before_the_move,
    assignments_to_data,
    hooks_from_before_the_move,
    wait_before_backward,
    gradient_of_a_gradient,
    modes,
    another_thread,
    gradients_that_are_not_finite,
    recurrent_and_convolutional_layers,
    attention_masks,
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.__name__)
def test_script_gets_what_it_would_get_here(link, case):
    run_both(case, link)


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        (torch.optim.AdamW, {}),
        (torch.optim.Adam, {"weight_decay": 0.1, "maximize": True}),
        (torch.optim.AdamW, {"amsgrad": True}),
        (torch.optim.Adam, {"amsgrad": True, "weight_decay": 0.1}),
        (torch.optim.Adam, {"foreach": True}),
        (torch.optim.SGD, {"momentum": 0.9, "nesterov": True}),
        (torch.optim.RMSprop, {}),
    ],
)
def test_optimizer_follows_its_schedule_and_can_be_reloaded(link, kind, options):
    def train():
        model = network()
        optimizer = kind(model.parameters(), 0.01, **options)
        for i in range(8):
            optimizer.param_groups[0]["lr"] *= 0.9
            step(model, optimizer)
            if i == 4:
                optimizer.load_state_dict(pickle.loads(pickle.dumps(optimizer.state_dict())))
        return model.state_dict(), optimizer.state_dict()["state"]

    statistics = run_both(train, link)
    assert statistics.graphs <= 6 and not statistics.client_operators


def test_copy_for_the_cpu_is_a_copy_and_cuda_is_accepted(link):
    with on_mesh(link):
        model = nn.Linear(4, 3).cuda()
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        step(model, optimizer)
        copies = model.bias.detach().cpu(), model.bias.detach().to("cpu")
        same = model.bias.detach().to(model.weight.device).to("cuda:0").cuda()
        with torch.autocast("cuda", torch.bfloat16):
            assert model(torch.ones(1, 4, device="cuda")).dtype is torch.float32
        step(model, optimizer)
    assert torch.equal(same, model.bias) and torch.equal(*copies) and not torch.equal(copies[0], model.bias)
    assert type(model.bias) is nn.Parameter


class TiledScores(torch.autograd.Function):
    """Fills a buffer through views and out, and expands its labels to a mask, as TRL's log-probabilities do."""

    @staticmethod
    def forward(ctx, hidden, weight, labels):
        tile = torch.empty(len(hidden), 2 * len(weight), device=hidden.device)[:, : len(weight)]
        torch.mm(hidden, weight.T, out=tile)
        total = torch.full([len(hidden)], 0.5, device=hidden.device)
        total[:].add_(tile.masked_fill(torch.arange(len(weight)) != labels[:, None], 0).sum(1))
        ctx.save_for_backward(weight, labels)
        return total

    @staticmethod
    def backward(ctx, gradient):
        weight, labels = ctx.saved_tensors
        is_label = torch.arange(len(weight)) == labels[:, None]
        result = torch.zeros(len(labels), weight.shape[1], device=gradient.device)
        result[:].addmm_(torch.where(is_label, gradient[:, None], 0), weight)
        return result, None, None


def test_fused_loss_computes_on_the_device_and_uploads_no_mask(link, monkeypatch):
    sizes, send = [], link.send

    def measured(request, checksum):
        sizes.extend(len(x.encoded) + getattr(x.elements, "nbytes", 0) for x in request.commands)
        return send(request, checksum)

    def train():
        model = nn.ModuleList([nn.Linear(2, 2), nn.Linear(2, 2048).requires_grad_(False)]).to("cpu")
        scores = TiledScores.apply(model[0](torch.randn(512, 2)), model[1].weight, torch.randint(2048, (512,)))
        scores.square().mean().backward()
        return scores.detach(), model[0].weight.grad

    monkeypatch.setattr(link, "send", measured)
    waits = run_both(train, link).waits
    assert waits.total() <= 1 and sum(sizes) < 512 * 2048 / 4


def test_random_numbers_follow_the_generator_and_never_repeat(link):
    def noisy(x):
        return F.scaled_dot_product_attention(*[F.dropout(x, 0.5)] * 3, dropout_p=0.3)

    with on_mesh(link):
        layer, x = nn.Linear(8, 8), torch.randn(2, 2, 8, 8)
        results, gradients = [], []
        for function in (noisy, lambda y: checkpoint(noisy, y, use_reentrant=False)):
            torch.manual_seed(1)
            layer.zero_grad()
            results.append(function(layer(x)))
            results[-1].square().sum().backward()
            gradients.append(layer.weight.grad)
        results.append(noisy(layer(x)))
        drawn = [torch.zeros_like(results[0]).normal_(generator=torch.Generator().manual_seed(3)) for _ in range(2)]
    assert torch.equal(results[0], results[1]) and torch.equal(*gradients) and torch.equal(*drawn)
    assert not torch.equal(results[0], results[2]) and 0.8 < drawn[0].std() < 1.2


def test_first_step_with_a_ctc_loss_is_compared(link, empty_cache):
    def script():
        model = network()
        scores = model(torch.randn(40, 2, 4)).log_softmax(2)
        F.ctc_loss(scores, torch.randint(1, 3, (2, 9)), [40, 30], [9, 5]).backward()
        return model[0].weight.grad

    run_both(script, link)


def test_custom_operator_runs_when_it_is_called(link):
    temperature = [1.0]

    @torch.library.custom_op("tests::cool", mutates_args=())
    def cool(x: torch.Tensor) -> torch.Tensor:
        return x / temperature[0]

    cool.register_fake(torch.empty_like)

    def script():
        temperature[0] = 2.0
        cooled = cool(output())
        temperature[0] = 0.1
        return cooled + 1

    run_both(script, link)


def per_sample_gradients(model, x):
    def loss(weights, row):
        return torch.func.functional_call(model, weights, row).square().sum()

    weights = {name: weight.detach() for name, weight in model.named_parameters()}
    return torch.vmap(torch.func.grad(loss), (None, 0))(weights, x)


def ensemble(model, x):
    weights, _ = torch.func.stack_module_state([model, copy.deepcopy(model)])
    shell = copy.deepcopy(model).to("meta")
    return torch.vmap(lambda own: torch.func.functional_call(shell, own, x))(weights)


TRANSFORMS = {
    "vmap": lambda model, x: torch.vmap(model)(x),
    "jvp": lambda model, x: torch.func.jvp(model, (x,), (x + 1,)),
    "jacfwd": lambda model, x: torch.func.jacfwd(model)(x[0]),
    "jacrev": lambda model, x: torch.func.jacrev(model)(x[0]),
    "hessian": lambda model, x: torch.func.hessian(lambda row: model(row).square().sum())(x[0]),
    "per_sample_gradients": per_sample_gradients,
    "ensemble": ensemble,
}


@pytest.mark.parametrize("name", TRANSFORMS)
@pytest.mark.parametrize("is_on_device", [False, True])
def test_transforms_of_torch_func_give_the_local_results(name, is_on_device, link):
    def script():
        model = trained() if is_on_device else nn.Sequential(nn.Linear(4, 8), nn.Tanh(), nn.Linear(8, 3))
        return TRANSFORMS[name](model, torch.randn(5, 4)), output().tolist()

    run_both(script, link)
