"""Small scripts that move tensors, keep aliases and set seeds. Each case takes the name of a device."""

import copy
import io
import json
import traceback

import numpy as np
import torch
import torch.nn.functional as F
from torch import nn
from torch.utils.checkpoint import checkpoint

CASES = {}
DEVICES = ("cpu", "cuda")


def case(function):
    CASES[function.__name__] = function
    return function


def train(model, steps=1, optimizer=None):
    optimizer = optimizer or torch.optim.SGD(model.parameters(), 0.3)
    for _ in range(steps):
        optimizer.zero_grad()
        loss = model(torch.ones(2, 3).to(next(model.parameters()).device)).square().mean()
        loss.backward()
        optimizer.step()
    return loss


def trained(device):
    model = nn.Linear(3, 2).to(device)
    train(model)
    return model


@case
def weights_kept_on_the_cpu(device):
    model = nn.Sequential(nn.Linear(3, 2), nn.LayerNorm(2, eps=1)).to(device)
    model.register_buffer("count", torch.zeros(1, device=device))
    optimizer = torch.optim.Adam(model.parameters(), 0.1, eps=0.01)
    loss = train(model, 1, optimizer)
    earlier = model.state_dict()
    best = model.cpu().state_dict()
    gradient = model[0].bias.grad
    model.to(device).count += 1
    train(model, 2, optimizer)
    return loss, earlier, best, gradient, model.state_dict()


@case
def batches_and_records(device):
    model, data, path = trained(device), torch.full((4, 3), 8.0), []
    position = torch.zeros(1, device=device)
    for _ in range(3):
        batch = data[:2].to(device)
        batch /= 2
        position += 1
        path += [position.cpu(), model(batch).detach()]
    array = np.ones(2, np.float32)
    path += [torch.as_tensor(array, device=device), torch.asarray(array, device=device)]
    path.append(torch.tensor(array, device=device))
    array += 1
    return data, path


@case
def aliases_from_before_the_move(device):
    array, flat = np.ones((2, 3), np.float32), torch.ones(4)
    model = nn.Sequential(nn.Linear(3, 2), nn.Linear(2, 2))
    model[0].weight = nn.Parameter(torch.from_numpy(array))
    model[0].bias.data, model[1].bias.data = flat[:2], flat[2:]
    state = model.state_dict()
    model.to(device)
    array *= 0.5
    flat *= 0.25
    train(model)
    return array, flat, state, model.state_dict()


@case
def parameters_made_from_arrays(device):
    def from_buffer(array):
        return torch.frombuffer(array.data, dtype=torch.float32)

    results = []
    for make in (torch.Tensor, torch.FloatTensor, torch.ones(1).new, torch.from_dlpack, from_buffer):
        before, after, model = np.ones((2, 6), np.float32), np.ones(2, np.float32), nn.Linear(3, 2)
        model.weight = nn.Parameter(make(before[1]).view(2, 3))
        model.to(device).bias.data = make(after).to(device)
        for _ in range(2):
            train(model)
            before *= 0.5
            after *= 0.5
        results += [before, after, model.state_dict()]
    return results, isinstance(torch.ones(1), torch.FloatTensor), torch.ones(1).type(torch.LongTensor).type()


@case
def assigned_data(device):
    model = trained(device)
    genome, table = torch.zeros(8, device=device), torch.ones(2, 4).to(device)
    nn.utils.vector_to_parameters(genome, model.parameters())
    genome += 0.5
    train(model)
    model.bias.data = table[:, 1]
    table *= 2
    train(model)
    return genome, table, model.state_dict()


@case
def storages(device):
    model = trained(device)
    storage = model.bias.untyped_storage()
    train(model)
    storage.copy_(torch.tensor([1.0, 2.0]).untyped_storage())
    train(model)
    alias = torch.empty(0, device=device).set_(model.weight.detach())
    alias *= 2
    return train(model), alias, model.state_dict()


@case
def gradients_across_moves(device):
    model, x = trained(device), torch.ones(3, requires_grad=True)
    model.zero_grad()
    (model(x.to(device)).cpu().square().sum() + model.bias.cpu().sum()).backward()
    return x.grad, x.grad.device.type == "cpu", model.bias.grad, model.bias.grad.device == model.bias.device


@case
def devices_of_results(device):
    y, x = trained(device)(torch.ones(3, device=device)).detach(), torch.arange(2, device=device)
    with torch.device(device):
        created = torch.ones(2), torch.tensor([1.0]), nn.Linear(1, 1).weight
    results = [x + 1, y * x, y.double(), y.nonzero(), torch.zeros_like(y), torch.ones(1).type_as(y), F.one_hot(x)]
    results += [torch.ones(1).to(y), y.cpu(), x.cpu(), torch.ones_like(y, device="cpu"), copy.deepcopy(x), *created]
    return [result.device == y.device for result in results]


@case
def changes_of_layout_and_complex_numbers(device):
    x, out = torch.arange(6.0).to(device), torch.empty(0, device=device)
    x.resize_(2, 2).unsqueeze_(0)
    torch.add(x, 1, out=out)
    rotated = torch.view_as_real(torch.complex(x, out).conj() * 1j)
    return list(x.shape), out, rotated, x.tensor_split(torch.tensor([1]), 1)


@case
def packed_sequences(device):
    results = []
    for layer in (nn.GRU(2, 2), nn.LSTM(2, 2)):
        packed = nn.utils.rnn.pack_padded_sequence(torch.ones(3, 2, 2).to(device), [2, 3], enforce_sorted=False)
        results.append(nn.utils.rnn.pad_packed_sequence(layer.to(device)(packed)[0]))
    return results


@case
def loaded_tensors(device):
    file = io.BytesIO()
    torch.save(trained(device).state_dict(), file)
    file.seek(0)
    bias = torch.load(file, map_location=device)["bias"]
    kept = bias.cpu(), bias.to(device)
    bias += 1
    return kept


@case
def loaded_optimizer(device):
    model = trained(device)
    optimizer = torch.optim.Adam(model.parameters(), 0.1, eps=0.01)
    train(model, 1, optimizer)
    state = optimizer.state_dict()
    state["state"] = {i: {name: x.cpu().clone() for name, x in own.items()} for i, own in state["state"].items()}
    optimizer.load_state_dict(state)
    train(model, 2, optimizer)
    return state["state"], model.state_dict()


@case
def noise_that_is_drawn_again(device):
    model = nn.Linear(3, 20).to(device)
    for size in (0.1, -0.1):
        torch.manual_seed(7)
        for weight in model.parameters():
            weight.data.add_(torch.randn_like(weight), alpha=size)
        model(torch.ones(3, device=device)).sum().item()
    return model.state_dict(), torch.rand(2)


@case
def draws_that_depend_on_values(device):
    weights = nn.Linear(3, 20).to(device)(torch.ones(4, 3, device=device)).detach().sigmoid()
    drawn = [torch.multinomial(weights, 1), torch.multinomial(weights, 3), torch.multinomial(weights, 3, True)]
    drawn += [weights.bernoulli(), torch.normal(weights, 2), torch.normal(weights, weights), torch.poisson(weights)]
    return drawn, weights.clone().uniform_(), torch.randint_like(weights, 9), torch.randperm(5, device=device)


@case
def seed_of_the_gpu(device):
    drawn = []
    for _ in range(2):
        torch.cuda.manual_seed(3)
        drawn += [torch.rand(2, device=device), torch.rand(2)]
    return drawn


@case
def dropout_that_is_drawn_again(device):
    layer, ones, masks = nn.Linear(3, 40).to(device), torch.ones(40, device=device), []
    on_mesh = ones + 0 * layer.bias.detach()
    layer(torch.ones(3, device=device)).sum().item()
    for x in (on_mesh, ones):
        torch.manual_seed(5)
        masks.append(torch.stack([F.dropout(x, 0.5), torch.dropout(x, 0.5, True), x.clone().bernoulli_(0.5)]))
    layer.zero_grad()
    y = checkpoint(lambda x: F.dropout(layer(x), 0.5), torch.ones(3, device=device), use_reentrant=False)
    y.square().sum().backward()
    return torch.equal(*masks), torch.equal(y == 0, layer.bias.grad == 0)


@case
def dropout_of_the_cpu(device):
    model, results = trained("cpu"), []
    for shape in ((2, 3, 5), (4, 64, 64), (6, 53, 53)):
        x = (torch.randn(shape) + model(torch.ones(3)).sum()).detach()
        results += [F.dropout(x, 0.3), F.dropout(x.mT), F.dropout1d(x), F.alpha_dropout(x, training=True)]
        results += [F.scaled_dot_product_attention(x, x, x, dropout_p=0.3), x.clone().bernoulli_(0.2)]
    return [(x * torch.randn(x.shape)).sum(1) for x in results], torch.rand(1)


@case
def transforms(device):
    model, x = trained(device), torch.randn(4, 3)
    return torch.func.jacfwd(model)(x[0].to(device)), torch.vmap(lambda row: model(row.to(device)).cpu())(x)


def _plain(x):
    if isinstance(x, dict):
        return {str(name): _plain(item) for name, item in x.items()}
    if isinstance(x, (list, tuple)):
        return [_plain(item) for item in x]
    return x.tolist() if hasattr(x, "tolist") else x


def main():
    """Writes the result of each case on each device, or its traceback."""
    results = {}
    for device in DEVICES:  # Once a script has named the GPU, its other models no longer move to the mesh.
        for name, function in CASES.items():
            torch.manual_seed(0)
            try:
                results[f"{name} {device}"] = _plain(function(device))
            except Exception:  # noqa: BLE001 - The test of this case reports it.
                results[f"{name} {device}"] = traceback.format_exc()
    with open("result.json", "w") as file:
        json.dump(results, file)
