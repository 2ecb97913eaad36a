"""What PyTorch rejects is rejected on the mesh, with the line that has caused it."""

from contextlib import closing

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from devices import SharedLink, on_mesh
from opinfo_errors import Scripts, invalid_cases, raises_in_map
from torch import nn


@pytest.fixture(scope="module")
def link():
    link = SharedLink()
    yield link
    link.end()


def logits_on_mesh():
    return nn.Linear(3, 2).cuda()(torch.ones(4, 3).cuda()).detach()


def waits(session):
    return sum(session.statistics.waits.values())


INVALID = {
    "assertion": (RuntimeError, "too large", lambda x: torch._assert_async((x < -9).all(), "too large")),
    "test": (IndexError, "far", lambda x: torch._check_tensor_all_with(IndexError, x > 9, "far")),
    "multinomial": (RuntimeError, "probability tensor", lambda x: torch.multinomial(x * torch.nan, 1)),
    "bernoulli": (RuntimeError, "between 0 and 1", lambda x: torch.bernoulli(x.abs() + 2)),
    "target": (RuntimeError, "target", lambda x: F.binary_cross_entropy(x.sigmoid(), x * 0 + 255)),
    "class": (RuntimeError, "Class values", lambda x: F.one_hot(x.argmax(1) + 3, 3)),
    "parameter": (ValueError, "scale of distribution Normal", lambda x: torch.distributions.Normal(x, -x.abs())),
    "sample": (ValueError, "support", lambda x: torch.distributions.Exponential(x.exp()).log_prob(-x.exp())),
}


@pytest.mark.parametrize("name", INVALID)
def test_script_fails_at_its_next_wait_and_can_go_on(link, name):
    torch.distributions.Distribution.set_default_validate_args(True)  # An earlier torch.compile turns it off.
    kind, message, function = INVALID[name]
    with on_mesh(link) as session:
        x = logits_on_mesh()
        function(x)
        assert waits(session) == 0
        with pytest.raises(kind, match=f'(?s){message}.*test_checks.py, line .*"{name}"'):
            x.sum().item()
        assert (x * 0 + 1).sum().item() == 8


def test_check_that_no_wait_follows_fails_the_script(link):
    with pytest.raises(RuntimeError, match="at the end"), on_mesh(link):
        torch._assert_async(logits_on_mesh().isnan().any(), "at the end")


def test_policy_waits_only_for_its_actions(link):
    with on_mesh(link) as session:
        model = nn.Linear(3, 2)
        for _ in range(5):
            policy = torch.distributions.Categorical(logits=model(torch.randn(3)))
            action = policy.sample()
            policy.log_prob(action).backward()
            assert action.item() in (0, 1)
        assert waits(session) == 5


def test_error_names_its_own_line_and_not_an_earlier_one_with_the_same_calls():
    with pytest.raises(idlemesh.JobFailed, match=r"(?s)out of range.*bad\)\.item"), on_mesh(), torch.no_grad():
        model = nn.Linear(3, 2)
        good = model(torch.ones(4, 3)).argmax(1)
        bad = good + 7
        for _ in range(3):
            F.cross_entropy(model(torch.ones(4, 3)), good).item()
        F.cross_entropy(model(torch.ones(4, 3)), bad).item()


UNUSED = {
    "index": lambda x, n: x[n * 9],
    "write": lambda x, n: x.clone().index_fill_(0, n * 9, 1),
    "shape": lambda x, n: torch.zeros_like(x.gather(0, n[:, None] * 9)),
    "divisor": lambda x, n: n // (n - 1),
}


def use_nothing(name, x, n):
    UNUSED[name](x, n)
    return x.sum()


@pytest.mark.parametrize("name", UNUSED)
def test_script_fails_for_an_unused_result(name):
    with pytest.raises(idlemesh.JobFailed, match=f'(?s)test_checks.py, line .*"{name}"'), on_mesh():
        x = logits_on_mesh()
        use_nothing(name, x, torch.zeros(2, dtype=torch.int64) * x[0, :1].long()).item()
        use_nothing(name, x, torch.ones(2, dtype=torch.int64) + 0 * x[0, :1].long()).item()


class Calling(nn.Module):
    def __init__(self, function):
        super().__init__()
        self.scale, self.function = nn.Parameter(torch.ones(4, 2)), function

    def forward(self, n):
        return self.function(self.scale, (n * self.scale[0]).long())


@pytest.mark.parametrize("name", [*UNUSED, "maximum"])
def test_map_fails_for_an_unused_result_or_an_empty_selection(name):
    model = Calling(lambda x, n: use_nothing(name, x, n) if name in UNUSED else x[0][n == 0].max() * 8)
    results = idlemesh.map(model, [torch.zeros(2), torch.ones(2)], progress=False)
    assert next(results) == 8
    with pytest.raises(idlemesh.JobFailed, match="test_checks.py, line"):
        next(results)


class Guarded(nn.Module):
    def __init__(self):
        super().__init__()
        self.scale = nn.Parameter(torch.ones(1))

    def forward(self, p):
        p = p * self.scale
        torch._assert_async((p >= 0).all(), "a probability is below 0")
        torch._assert_async((p <= 1).all(), "a probability is above 1")
        return torch.arange(3.0)[(p * 4).long()]


@pytest.mark.parametrize("last, error", [(-0.1, "below 0.*p >= 0"), (0.9, r"index 3 is out of range.*arange")])
def test_map_yields_the_batches_before_a_failure_and_names_its_line(last, error):
    results = idlemesh.map(Guarded(), torch.tensor([[0.0], [0.5], [last]]), progress=False)
    assert [next(results).item() for _ in range(2)] == [0, 2]
    with pytest.raises(idlemesh.JobFailed, match="(?s)" + error):
        next(results)


@pytest.mark.usefixtures("unquoted")
def test_loop_keeps_the_state_from_before_a_failed_check():
    def made():
        model = nn.Linear(1, 1)
        nn.init.zeros_(model.weight), nn.init.zeros_(model.bias)
        optimizer = torch.optim.SGD(model.parameters(), 0.1)

        def step(target):
            F.binary_cross_entropy(model(target * 0).sigmoid(), target).backward()
            optimizer.step()
            optimizer.zero_grad()

        return model, optimizer, step

    targets = torch.tensor([[1.0], [1.0], [1.0], [255.0], [1.0]])
    local, _, step = made()
    for target in targets[:3]:
        step(target)
    model, optimizer, step = made()
    run = idlemesh.loop(step, list(targets), state=[model, optimizer])
    with pytest.raises(idlemesh.JobFailed, match="(?s)target should be between 0 and 1.*F.binary_cross_entropy"):
        run.wait()
    assert run.load() == 3
    torch.testing.assert_close(model.bias, local.bias)


def accepted(only):
    """Returns the invalid calls of some operators for which map or a script raises nothing, and the number of all."""
    cases = list(invalid_cases(only))
    found = [("map", case) for case in cases if not raises_in_map(case)]
    with closing(Scripts()) as scripts:  # The service takes a slot of the provider, which map would have to wait for.
        found += [("script", case) for case in cases if not scripts.raises(case)]
    return [f"{place}: {case.name}, {case.about}: {case.error}" for place, case in found], len(cases)


def test_valid_call_counts_as_accepted():
    case = next(invalid_cases("^gather$"))._replace(function=lambda x, *_: [x + 1])
    assert not raises_in_map(case)
    with closing(Scripts()) as scripts:
        assert not scripts.raises(case)


def test_invalid_calls_of_some_operators_raise():
    found, count = accepted("^(aminmax|bernoulli|histc|normal|nn.functional.one_hot|uniform)$")
    assert count > 12
    assert not found, "\n".join(found)


@pytest.mark.campaign("pytorch")
@pytest.mark.parametrize("only", ["^[^nl]", r"^(l|n(?!n\.))", r"^nn\."])
def test_all_invalid_calls_of_pytorchs_database_raise(only):
    found, count = accepted(only)
    assert count > 30
    assert not found, "\n".join(found)
