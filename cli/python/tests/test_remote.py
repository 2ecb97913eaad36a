"""Tests the link to the tensor service, with graphs that need no PyTorch."""

import time
from unittest import mock

import idlemesh
import numpy as np
import pytest
from idlemesh._format import onnx
from idlemesh._remote.archive import Archive
from idlemesh._remote.link import Link, RunFailed
from idlemesh._remote.request import Request

WEIGHT = np.arange(1 << 17, dtype=np.float32).reshape(256, 512)
ADD, LOSS = 1, 2


def model_of(nodes, inputs, outputs):
    return onnx.model(onnx.graph(nodes, outputs, inputs))


def define_graphs(request):
    add = onnx.node("Add", ["a", "b"], ["sum"])
    request.define(ADD, model_of([add], {"a": np.dtype("f4"), "b": np.dtype("f4")}, ["sum"]))
    loss = onnx.node(
        "idlemesh.CrossEntropy", ["x", "y"], ["loss"], "the loss", args=["logits", "target"], ignore_index=-100
    )
    request.define(LOSS, model_of([loss], {"x": np.dtype("f4"), "y": np.dtype("i8")}, ["loss"]))


@pytest.fixture
def weights(tmp_path):
    directory = tmp_path / "weights"
    directory.mkdir()
    constants = onnx.Initializers(directory)
    constants.add("w", WEIGHT)
    constants.add("steps", np.array([2**40 + 1, -3]))
    onnx.save(directory / "model.onnx", onnx.graph([], ["w", "steps"], {}, list(constants.tensors.values())))
    return directory


@pytest.fixture
def open_link(weights):
    links = []

    def open_link(resume=None, usage=None, **options):
        links.append(Link(options, "float32", resume, usage))
        links[-1].start(weights)
        return links[-1]

    yield open_link
    for link in links:
        link.close(has_succeeded=False)


def setup_request():
    """Returns a request after which tensor 1 is a frozen weight, and tensor 2 an ordinary copy of it."""
    request = Request()
    define_graphs(request)
    request.load(1, "w", is_frozen=True)
    request.load(2, "w", is_frozen=False)
    return request


def step_request(amount, reads=()):
    """Returns a request that adds a number to tensor 2."""
    request = Request()
    request.run(ADD, [2, np.array(amount, np.float32)], [2])
    for tensor in reads:
        request.read(tensor)
    return request


def assert_same(actual, expected):
    np.testing.assert_array_equal(actual, expected, strict=True)


@pytest.mark.parametrize("options", [{}, {"transcript": True}], ids=["service", "chain"])
def test_tensors_stay_between_requests(open_link, options, capsys):
    link = open_link(**options)
    assert link.send(setup_request(), 0) == {}
    for step in range(40):
        assert link.send(step_request(1), step) == {}
    assert_same(link.send(step_request(2, reads=[2]), 0)[2], WEIGHT + 42)

    arrays = [np.array(2.5, np.float32), np.zeros((0, 3), np.float32), WEIGHT.T > 9, np.arange(7, dtype=np.uint8)]
    request = Request()
    for tensor, array in enumerate(arrays, 10):
        request.write(tensor, array)
        request.read(tensor)
    request.load(20, "steps", is_frozen=True)
    request.zeros(21, [3])
    request.run(ADD, [1, WEIGHT], [22])
    for tensor in (1, 20, 21, 22):
        request.read(tensor)
    request.free([10, 99])
    values = link.send(request, 0)
    expected = [*arrays, WEIGHT, np.array([2**40 + 1, -3]), np.zeros(3, np.float32), 2 * WEIGHT]
    for actual, array in zip(values.values(), expected, strict=True):
        assert_same(actual, array)
        assert actual.flags.writeable

    link.close(has_succeeded=True)
    assert link.usage.spent > 0
    assert len(link.usage.jobs) == (2 if options else 1)
    assert capsys.readouterr().err.count("which is slow") == bool(options)


def test_large_tensor_crosses_several_messages_and_replies(open_link):
    large = np.arange(17 << 20, dtype=np.float32)
    request = setup_request()
    request.write(3, large)
    request.read(2)
    request.read(3)
    request.free([3])
    request.run(ADD, [1, np.zeros((), np.float32)], [1])
    request.read(1)
    values = open_link().send(request, 0)
    assert [np.array_equal(values[tensor], x) for tensor, x in ((2, WEIGHT), (3, large), (1, WEIGHT))] == [True] * 3


def test_failure_names_its_node_and_stays(open_link):
    link = open_link()
    link.send(setup_request(), 0)
    for label in (1, 0, 7):
        request = Request()
        request.run(LOSS, [np.zeros((1, 3), np.float32), np.array([label])], [5])
        link.send(request, 0)
    for call in (link.wait, lambda: link.send(step_request(1, reads=[2]), 0)):
        with pytest.raises(RunFailed) as caught:
            call()
        failure = caught.value
        assert (failure.graph, failure.node) == (LOSS, "the loss")
        assert failure.reason == "target 7 is out of range for 3 classes"
    assert idlemesh.Job(link.usage.jobs[0]).status()["ended"] is None


def test_quote_grows_with_the_requests_and_submits_nothing(open_link):
    link = open_link()
    one, ten = (link.quote([setup_request(), *[step_request(1)] * steps]) for steps in (1, 10))
    assert ten.kernel_flop - one.kernel_flop >= 9 * WEIGHT.size
    assert one.device_memory >= WEIGHT.nbytes
    assert link.usage.jobs == []


def test_single_node_runs_the_service(single_node_mode, open_link):
    link = open_link()
    link.send(setup_request(), 0)
    assert_same(link.send(step_request(1, reads=[2]), 0)[2], WEIGHT + 1)
    link.close(has_succeeded=True)


def script(link, steps, first=0):
    """Sends a request for each step, and returns what they have read: a number, and at step 1 the whole weight."""
    if first == 0:
        link.send(setup_request(), 1000)
    results = []
    for step in range(first, steps):
        request = step_request(step, reads=[2] if step == 1 else [])
        request.write(100 + step, np.array(step))
        request.read(100 + step)
        request.free([99 + step])
        results.append({tensor: float(x.sum(dtype=np.float64)) for tensor, x in link.send(request, step).items()})
    return results


def final_weight(link):
    return link.send(step_request(0, reads=[2]), 2000)[2]


@pytest.mark.parametrize("options", [{}, {"transcript": True}], ids=["service", "chain"])
def test_resumed_script_gets_its_values_again_without_a_job(open_link, options):
    first = open_link(**options)
    earlier = script(first, 3)  # The link stays open, like that of a killed process.
    second = open_link(resume=first.usage.jobs[-1], **options)
    assert script(second, 3) == earlier
    assert second.usage.id == first.usage.id
    assert second.usage.jobs[-1] == first.usage.jobs[-1]
    replayed = second.usage.spent
    script(second, 4, first=3)
    assert_same(final_weight(second), WEIGHT + 6)
    second.close(has_succeeded=True)
    assert second.usage.spent > replayed > 0


def test_resumed_script_is_refused_if_it_differs_or_its_reply_is_gone(open_link, empty_cache):
    first = open_link()
    script(first, 3)
    first.close(has_succeeded=False)
    with pytest.raises(idlemesh.InvalidInput, match="request 1 .* something else"):
        open_link(resume=first.usage.id).send(setup_request(), 1001)
    with pytest.raises(idlemesh.InsufficientFunds, match="has spent its max_total"):
        script(open_link(resume=first.usage.id, max_total=first.usage.spent), 4)
    Archive(first.usage.id).clear()
    with pytest.raises(idlemesh.NotFound, match="latest checkpoint"):
        script(open_link(resume=first.usage.id), 3)

    fresh = open_link(resume=first.usage.id)
    script(fresh, 1)
    fresh.skip_replay()
    assert_same(final_weight(fresh), WEIGHT)
    fresh.close(has_succeeded=True)
    assert fresh.usage.jobs[:-1] == first.usage.jobs
    assert not list(empty_cache.parent.glob("replies/*"))
    with pytest.raises(idlemesh.InvalidInput, match="has finished"):
        script(open_link(resume=first.usage.id), 1)


def test_run_that_another_release_has_queued_otherwise_is_refused_and_kept(open_link):
    with mock.patch("idlemesh._base.cache.package_key", return_value="earlier"):
        first = open_link()
        earlier = script(first, 3)
        first.close(has_succeeded=False)
    refused = open_link(resume=first.usage.id)
    with pytest.raises(idlemesh.InvalidInput, match="another release.*state is kept"):
        refused.send(setup_request(), 1001)
    refused.close(has_succeeded=False)
    same = open_link(resume=first.usage.id)
    assert script(same, 4)[:3] == earlier
    assert_same(final_weight(same), WEIGHT + 6)


def test_last_large_reply_is_read_again(open_link):
    first = open_link()
    earlier = script(first, 1)
    final_weight(first)
    first.close(has_succeeded=False)
    Archive(first.usage.id).clear()
    second = open_link(resume=first.usage.id)
    assert script(second, 1) == earlier
    assert_same(final_weight(second), WEIGHT)
    assert_same(final_weight(second), WEIGHT)


def test_request_that_was_cut_between_its_messages_continues(open_link, monkeypatch):
    request = setup_request()
    for _ in range(5):
        request.commands += step_request(1).commands
    request.read(2)
    monkeypatch.setattr("idlemesh._remote.messages._MAX_COMMANDS", 4)
    first = open_link()
    with (
        mock.patch.object(Link, "_collect", side_effect=lambda waits: first._channel.collect(True) and 1 / 0),
        pytest.raises(ZeroDivisionError),
    ):
        first.send(request, 7)
    first.close(has_succeeded=False)
    assert_same(open_link(resume=first.usage.id).send(request, 7)[2], WEIGHT + 5)


def test_run_of_an_earlier_release_needs_its_own_checkpoint(open_link):
    idlemesh.submit("hello", label={"idlemesh.script": "run-0123456789ab", "idlemesh.stretch": "[]"}).wait()
    link = open_link(resume="run-0123456789ab")
    with pytest.raises(idlemesh.InvalidInput) as caught:
        script(link, 1)
    assert caught.value.code == "old_run"
    link.skip_replay()
    assert script(link, 1) == [{100: 0}]
    assert len(link.usage.jobs) == 2


@pytest.mark.campaign("pytorch-faults")
def test_killed_provider_changes_no_bytes_and_no_bill(mesh, open_link):
    def noisy_run(interrupt):
        link = open_link(audit="none")
        request = setup_request()
        noise = onnx.node("aten.rand", ["seed"], ["noise"], args=["seed"], shape=list(WEIGHT.shape), stream=0)
        add = onnx.node("Add", ["w", "noise"], ["sum"])
        request.define(3, model_of([noise, add], {"w": np.dtype("f4"), "seed": np.dtype("i8")}, ["sum"]))
        link.send(request, 0)
        for step in range(60):
            request = Request()
            request.run(3, [2, np.array([1, step])], [2])
            link.send(request, step)
            time.sleep(0.05)  # The provider takes some snapshots meanwhile.
            if step == 45:
                link.wait()
                interrupt(idlemesh.Job(link.usage.jobs[0]))
        weight = final_weight(link)
        link.close(has_succeeded=True)
        receipts = [entry["receipt"] for entry in idlemesh.ledger(job=link.usage.jobs[0], type="settle")]
        return weight, sum(receipt["usage"]["flop"] for receipt in receipts)

    def kill_provider(job):
        mesh.nodes[homes[job.status()["tasks"][0]["provider"]]].kill()

    homes = {mesh.provider(home): home for home in "ab"}
    mesh.await_providers(2)
    (expected, expected_flop), (actual, flop) = noisy_run(lambda job: None), noisy_run(kill_provider)
    assert actual.tobytes() == expected.tobytes() != WEIGHT.tobytes()
    assert flop == expected_flop > 0
