import idlemesh
import pytest
import torch
from idlemesh._client import meshctl


def test_job_from_quote_to_ledger(tmp_path):
    before = idlemesh.balance()
    assert "credits per GPU-hour" in str(idlemesh.quote("hello"))
    job = idlemesh.submit("hello", max_total=0.25, max_price=0.4, label={"by": "a test"})
    status = idlemesh.Job(job.id).wait()
    assert status["labels"] == {"by": "a test"} and "hello" in job.logs()
    assert "hello" in (job.download(tmp_path / "out") / "stdout").read_text()
    assert idlemesh.jobs(limit=1)[0].id == job.id and len(idlemesh.ledger(job=job.id, type="settle")) == 1
    assert idlemesh.balance() == pytest.approx(before - status["spent_ucr"] / 1e6, abs=1e-9)


def test_home_without_a_mesh_trains_on_a_node_of_its_own(single_node_mode):
    model = torch.nn.Linear(1, 1)
    before = model.bias.item()
    run = idlemesh.train(model, lambda m, x: m(x).sum(), torch.optim.SGD(model.parameters(), 1), [torch.ones(1)])
    run.wait()
    assert model.bias.item() == pytest.approx(before - 1) and [job.id for job in idlemesh.jobs()] == [run.id]


def test_exceptions_name_the_cause(tmp_path):
    with pytest.raises(idlemesh.NotFound, match="j-nope"):
        idlemesh.Job("j-nope").status()
    with pytest.raises(idlemesh.InvalidInput, match=r"not Python\n.*docs/python.md"):
        idlemesh.submit(__file__)
    with pytest.raises(idlemesh.InsufficientFunds, match="^account .* holds"):
        idlemesh.submit("hello", max_total=1e6)
    with pytest.raises(idlemesh.JobFailed, match="want a number"):
        idlemesh.submit("primes", ["-nope"]).wait()
    service = idlemesh.submit("echo", service=True)
    service.cancel()
    with pytest.raises(idlemesh.JobFailed, match="cancel"):
        service.wait()


def test_quote_says_why_a_job_goes_unchecked():
    own, unaudited = idlemesh.quote("hello"), idlemesh.quote("hello", audit="none")
    assert (own.checks, unaudited.checks) == ("none", "none")
    assert "unchecked, because only the gateway's own node fits" in str(own)
    assert unaudited.checks_reason != own.checks_reason and f"because {unaudited.checks_reason}" in str(unaudited)
    verified = idlemesh.quote("hello", verify=True)
    assert verified.checks == "whole" and "unchecked" not in str(verified)


def test_submit_warns_of_a_job_that_goes_unchecked(monkeypatch):
    reply = {"job": "j-large", "checks_warning": "the results will not be checked: no checker"}
    monkeypatch.setattr(idlemesh._client.meshctl, "query", lambda *_: reply)
    with pytest.warns(UserWarning, match="will not be checked"):
        assert idlemesh.submit("hello").id == "j-large"


def test_quote_gives_a_range_only_if_the_prices_differ():
    assert "for 1.000000 credits" in str(idlemesh.Quote(1, (1, 1), 3600, None))
    assert "for 1.000000 to 2.000000 credits" in str(idlemesh.Quote(2, (1, 2), 3600, None))


def test_any_collection_repeats_its_flag():
    options = {"skip": {"private"}, "send": (name for name in "ab"), "arg": "cd"}
    assert meshctl.flags(options) == ["--skip=private", "--send=a", "--send=b", "--arg=cd"]
