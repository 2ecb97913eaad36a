"""Sets up the session: its environment, the mesh that the tests share, and the choice of a campaign."""

import functools
import gc
import importlib
import os
import sys
from contextlib import nullcontext
from pathlib import Path

import idlemesh
import pytest
from processes import Mesh, build_cheating_meshctl, build_meshctl, single_node, tenant_of

# PyTorch reads this variable when it is imported. More threads would only compete with the nodes.
os.environ["OMP_NUM_THREADS"] = "1"
os.environ["PYTHONPATH"] = str(Path(__file__).parents[1])  # Some tests start a client of their own.

CAMPAIGNS = ("pytorch", "pytorch-faults", "pytorch-models", "scripts", "trainers", "installs", "measurements")


def pytest_addoption(parser):
    parser.addoption("--campaign", choices=CAMPAIGNS, help="run this campaign's tests instead of the default ones")


def campaign_of(item):
    marker = item.get_closest_marker("campaign")
    if marker is None:
        return None
    if marker.args[0] not in CAMPAIGNS:
        raise pytest.UsageError(f"{item.nodeid} names the unknown campaign {marker.args[0]!r}")
    return marker.args[0]


def is_selected(item):
    since = item.get_closest_marker("since_pytorch")
    if since and importlib.import_module("torch").__version__ < since.args:
        return False
    return campaign_of(item) == item.config.getoption("campaign")


def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keeps the garbage collector from walking the million objects that the libraries create when they are imported."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_unconfigure():
    gc.unfreeze()  # Triton's bindings would report their frozen objects as leaks.


def failed_if_skipped(report):
    """Turns a skip into a failure, unless it names a model or a data set that cannot be had."""
    if report.skipped:
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "an expected failure"
        if not reason.removeprefix("Skipped: ").startswith("unavailable: "):
            vars(report).pop("wasxfail", None)
            report.outcome = "failed"
            report.longrepr = f'{reason}\nA test may skip only with the reason "unavailable: MODEL OR DATA SET".'
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return failed_if_skipped((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return failed_if_skipped((yield))


@pytest.fixture(scope="session", autouse=True)
def shared_mesh(tmp_path_factory):
    """Makes the package a tenant of the mesh that all tests use unless they kill or configure nodes."""
    if not os.environ.get("IDLEMESH_MESHCTL"):
        os.environ["IDLEMESH_MESHCTL"] = str(build_meshctl(tmp_path_factory.mktemp("bin")))
    os.environ.setdefault("IDLEMESH_TEST_CODE_CACHE", str(tmp_path_factory.mktemp("machine-code")))
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))
    os.environ["IDLEMESH_CACHE"] = str(tmp_path_factory.mktemp("cache"))
    with tenant_of(Mesh(tmp_path_factory.mktemp("mesh"))) as mesh:
        mesh.create_with_provider()
        yield mesh


@pytest.fixture
def mesh(request, tmp_path):
    """Makes the package a tenant of a new mesh, which has no provider yet."""
    flags = [flag for marker in request.node.iter_markers("gateway_flags") for flag in marker.args]
    with tenant_of(Mesh(tmp_path)) as mesh:
        mesh.create(*flags)
        yield mesh


@pytest.fixture
def single_node_mode(tmp_path):
    with single_node(tmp_path / "home"):
        yield


@pytest.fixture(autouse=True)
def without_precompiling(request, monkeypatch):
    """Saves the second in which each run loads the runner ahead of its quote, except in single-node mode."""
    if "single_node_mode" not in request.fixturenames:
        monkeypatch.setattr("idlemesh._client.meshctl.meanwhile", lambda *_: nullcontext())


@pytest.fixture
def unquoted(monkeypatch):
    """Gives training runs an empty quote, which halves the cost of a small run. It suits tests of tracing."""
    empty = idlemesh.Quote(providers=1, rates=(0, 0), gpu_seconds=None, kernel_flop=None)
    monkeypatch.setattr("idlemesh._training.submission.quote", lambda *_, **__: empty)


@pytest.fixture(scope="session")
def cheating_meshctl(tmp_path_factory):
    """Returns a function that gives the path of a meshctl with the named cheat."""
    return functools.partial(build_cheating_meshctl, tmp_path_factory.mktemp("cheats"))


@pytest.fixture(autouse=True)
def seed():
    if "torch" in sys.modules:
        sys.modules["torch"].manual_seed(0)


@pytest.fixture(autouse=True)
def fresh_accelerate():
    """Accelerate's objects share one state, in which a test can leave a group of batches unfinished."""
    yield
    if "accelerate" in sys.modules:
        sys.modules["accelerate"].state.GradientState._reset_state()


@pytest.fixture
def empty_cache(tmp_path_factory, monkeypatch):
    """Gives the directory of a cache of its own to a test that counts or changes what the cache would save."""
    root = tmp_path_factory.mktemp("cache")
    monkeypatch.setenv("IDLEMESH_CACHE", str(root))
    return root / "python"
