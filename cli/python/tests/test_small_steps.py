"""Loops of small steps wait seldom, and need few graphs whatever their lengths."""

import pytest
import torch
from campaigns import long_case
from devices import SharedLink, run_both
from torch import nn


@pytest.fixture(scope="module")
def link():
    link = SharedLink()
    yield link
    link.end()


def test_tensor_in_place_of_a_number_causes_no_wait(link):
    def compute():
        with torch.no_grad():
            x = nn.Linear(4, 3)(torch.randn(2, 4))
            k = x.sum()
            results = [x.add(x, alpha=k), torch.sub(x, x * 2, alpha=k), x.clone().addcmul_(x, x, value=k)]
            results += [torch.addcdiv(x, x, x.exp(), value=k), torch.full_like(x, k), x.new_full((2, 3), k)]
            results += [x.clamp(max=k), x.masked_fill(x > 0, k), torch.ones(2, 3).add_(x, alpha=k)]
            return torch.stack(results).tolist()

    assert run_both(compute, link).waits.total() == 1


@pytest.mark.parametrize("iterations", [8, long_case(30)])
def test_iteration_of_lbfgs_waits_at_most_ten_times(iterations, link):
    def fit():
        model = nn.Sequential(nn.Linear(40, 120), nn.Linear(120, 4))
        x, y = torch.randn(200, 40), torch.randn(200, 4)
        optimizer = torch.optim.LBFGS(model.parameters(), 0.2, iterations, 100, tolerance_change=0)

        def closure():
            optimizer.zero_grad()
            loss = (model(x) - y).square().mean()
            loss.backward()
            return loss

        optimizer.step(closure)
        assert optimizer.state[model[0].weight]["n_iter"] == iterations
        return closure().item()

    assert run_both(fit, link).waits.total() <= 10 * iterations


def play(lengths, total, norm):
    model = nn.Sequential(nn.Linear(3, 8), norm(8), nn.Tanh(), nn.Linear(8, 2))
    optimizer = torch.optim.Adam(model.parameters(), 0.01)
    for length in lengths:
        log_probabilities, rewards = [], []
        for _ in range(length):
            policy = torch.distributions.Categorical(logits=model(torch.randn(3)))
            action = policy.sample()
            log_probabilities.append(policy.log_prob(action))
            rewards.append(action.item() - 0.3)
        optimizer.zero_grad()
        total([-x * reward for x, reward in zip(log_probabilities, rewards)]).backward()
        optimizer.step()
    return [x.tolist() for x in model.parameters()]


def stacked(terms):
    return torch.stack(terms).mean()


@pytest.mark.parametrize("count", [12, long_case(100)])
def test_episodes_of_any_length_share_their_graphs(count, link):
    lengths = (torch.randperm(count) + 8).tolist()
    statistics = run_both(lambda: play(lengths, stacked, nn.Identity), link)
    assert statistics.graphs <= 10 and not statistics.client_operators
    assert statistics.waits.total() <= sum(lengths) + count + 2


@pytest.mark.campaign("pytorch")
def test_further_lengths_of_a_running_sum_through_a_layer_norm_need_no_graph(link):
    few = run_both(lambda: play([9, 12, 10], sum, nn.LayerNorm), link)
    many = run_both(lambda: play([9, 12, 10, *range(13, 20)], sum, nn.LayerNorm), link)
    assert many.graphs == few.graphs and not many.client_operators
