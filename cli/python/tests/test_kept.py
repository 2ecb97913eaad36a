"""Kept checkpoints and returned tensors, with a graph that only adds up its samples."""

import base64
import json
import math
import random
from contextlib import suppress

import idlemesh
import numpy as np
import pytest
from idlemesh._format import contract, onnx
from idlemesh._format.kept import Plan, Point, decide, prefix_of
from idlemesh._format.metrics import steps_of
from idlemesh._format.table import SampleTable
from idlemesh._format.tensors import output_names, read_tensors
from processes import until

METRICS = [math.nan, 1, 0.3, 0.1, 0.1, 0.3, 5, 7]
PLAN = Plan(
    [Point("best", end, "m", start=end - 2) for end in (2, 4, 6, 8)]
    + [Point("worst", end, "m", highest=True, start=end - 2) for end in (2, 4, 6, 8)]
    + [Point("epoch 1", 2)]
)


def returned(sample):
    """The second sample's tensor spans two of the runner's blocks."""
    columns = 1_100_000 if sample == 1 else 5
    return np.arange(sample % 3 * columns, dtype=np.float32).reshape(-1, columns) + sample


def write_job(directory, metrics, plan, owners=None, fails_at=None, size=3):
    """Both variables count the samples that every rank runs."""
    table, constants = SampleTable(directory), onnx.Initializers(directory)
    for i, metric in enumerate(metrics):
        step = math.inf if i == fails_at else owners is None or owners[i] == contract.EVERY_RANK
        table.add({}, {"m": np.float32([metric]), "step": np.float32([step]), "t": returned(i)})
    table.finish({} for _ in metrics)
    outputs = [contract.METRICS_OUTPUT, contract.METRIC_NAMES_OUTPUT, *output_names(1)]
    nodes = [
        onnx.node("aten.zeros", [], ["zeros"], shape=[size]),
        onnx.node("idlemesh.Variable", ["zeros"], ["w"], "w"),
        onnx.node("idlemesh.Variable", [constants.add("counts", np.int64([0, 0]))], ["n"], "n"),
        onnx.node("Add", ["w", "step"], ["next"]),
        onnx.node("aten.slice", ["next"], ["two"], args=["self"], dim=0, start=0, end=2, step=1, shape=[2]),
        onnx.node("idlemesh.RequireFinite", ["m", "step"], ["checked"], memory=0),
        onnx.node("idlemesh.Assign", ["checked", "w", "n", "next", "two"], outputs[:1]),
        onnx.node("Identity", [constants.add("names", np.frombuffer(b"validation\nm", np.uint8))], outputs[1:2]),
        onnx.node("Identity", ["t"], outputs[2:]),
    ]
    model = directory / contract.MODEL_FILE
    onnx.save(model, onnx.graph(nodes, outputs, table.types, list(constants.tensors.values())))
    inputs = table.inputs | plan.write(directory)
    if owners:
        division = contract.Division(ranks=2, owners=base64.b64encode(bytes(owners)).decode(), summed=[], from_first=[])
        inputs[contract.DIVISION_FILE] = directory / contract.DIVISION_FILE
        inputs[contract.DIVISION_FILE].write_text(json.dumps(division))
    return {"module": model, "inputs": inputs}


def checked_outputs(directory, plan, owners=None):
    lines = (directory / "stdout").read_text().splitlines()
    kept, _ = decide(plan, lines)
    assert {path.name for path in (directory / contract.KEPT_DIRECTORY).iterdir()} == set(kept)
    for name, (after, _) in kept.items():
        for variable, dtype in (("w", np.float32), ("n", np.int64)):
            value = np.load(directory / prefix_of(name) / f"{variable}.npy")
            assert value.dtype == dtype
            assert (value == (owners[:after].count(contract.EVERY_RANK) if owners else after)).all()
    tensors = list(read_tensors(directory, len(lines), 1))
    assert [x.sample for x in tensors] == [i for i in range(len(lines)) if i % 3]
    assert all(np.array_equal(x.array, returned(x.sample)) for x in tensors)
    return {name: state.after for name, state in kept.items()}


@pytest.mark.parametrize("transcript", [False, True])  # A job with a transcript has no device requests.
def test_a_failed_job_saves_its_checkpoints_and_tensors(tmp_path, transcript):
    job = idlemesh.submit(**write_job(tmp_path, METRICS, PLAN, fails_at=7), transcript=transcript)
    with pytest.raises(idlemesh.NotFinite) as failure:
        job.wait()
    assert failure.value.code == contract.CODE_NOT_FINITE
    assert checked_outputs(job.download(tmp_path / "all"), PLAN) == {"best": 4, "worst": 4, "epoch 1": 2}
    some = job._download(tmp_path / "some", latest=True, keep=True, include=[prefix_of("best")])
    assert {path.parent.name for path in some.rglob("*.npy")} == {"best"} and (some / "stdout").exists()


def test_the_quote_has_a_copy_for_each_name_and_work_for_each_point(tmp_path):
    size = 1 << 26
    plans = Plan(), Plan([Point("a", 1)]), Plan([Point("a", i, "m") for i in range(1, 9)])
    none, once, often = (idlemesh.quote(**write_job(tmp_path, METRICS, plan, size=size)) for plan in plans)
    assert once.device_memory == often.device_memory == pytest.approx(none.device_memory + 4 * size, abs=1024)
    assert none.gpu_seconds < once.gpu_seconds < often.gpu_seconds


@pytest.mark.campaign("pytorch-faults")
def test_a_replaced_rank_0_and_a_snapshot_have_the_checkpoints_and_tensors(mesh, tmp_path):
    homes = {mesh.provider(f"provider {i}"): f"provider {i}" for i in range(3)}
    mesh.await_providers(3)
    owners = [0, 1, contract.EVERY_RANK] * 1500
    ends = range(4, len(owners), 6)  # These points divide a step.
    plan = Plan([Point("early", 3), *(Point(str(up), end, "m", up, end - 4) for end in ends for up in (False, True))])
    files = write_job(tmp_path, [abs(i - 100) for i in range(len(owners))], plan, owners)
    assert idlemesh.quote(**files, pool=2).gpu_seconds
    job = idlemesh.submit(**files, pool=2)

    def snapshot():
        with suppress(idlemesh.NotFound):
            return (job.download(tmp_path / "latest", latest=True) / "task-0" / contract.KEPT_DIRECTORY).exists()

    until(lambda: job.status()["tasks"][0]["done"] > 1500)
    mesh.nodes[homes[job.status()["tasks"][0]["provider"]]].kill()
    until(snapshot)
    assert checked_outputs(tmp_path / "latest/task-0", plan, owners)["True"] < ends[-1]
    assert job.wait()["tasks"][0]["attempt"] == 2
    kept = checked_outputs(job.download(tmp_path / "all") / "task-0", plan, owners)
    assert kept == {"early": 3, "False": 100, "True": ends[-1]}


def test_the_decisions_do_not_depend_on_where_a_run_is_cut():
    lines = [json.dumps({"validation": {"m": metric}}) for metric in METRICS]
    for cut in range(len(lines) + 1):
        first, rest = decide(PLAN, lines[:cut])
        second, _ = decide(Plan.decode(json.loads(json.dumps(rest.encode()))), lines[cut:])
        assert first | {name: (cut + after, mean) for name, (after, mean) in second.items()} == decide(PLAN, lines)[0]


def test_damaged_tensors_are_read_or_refused(tmp_path):
    records = (contract.TENSOR_HEADER.pack(i, 0, 2, 0) + 2 * contract.AXIS.pack(1) + bytes(4) for i in range(3))
    valid, rng = contract.TENSORS_MAGIC.encode() + b"".join(records), random.Random(0)
    for _ in range(1000):
        data = bytearray(valid[: rng.randint(1, 2 * len(valid))])
        data[rng.randrange(len(data))] = rng.choice([0, 1, 3, 255])
        (tmp_path / contract.TENSORS_FILE).write_bytes(data)
        with suppress(idlemesh.VerificationFailed):
            assert all(x.sample < 3 and 0 < x.array.nbytes < len(data) for x in read_tensors(tmp_path, 3, 1))


def test_the_metrics_of_an_update_join_the_last_step():
    lines = ['{"update":{"n":0}}', '{"train":{"a":1}}', '{"train":{"a":2}}', '{"update":{"n":3}}']
    assert list(steps_of(lines, True, lambda: False)) == [{"a": 1}, {"a": 2, "n": 3}]
