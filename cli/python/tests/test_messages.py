"""Errors cross from meshctl as codes."""

import json
import pickle
import sys

import idlemesh
import pytest
from idlemesh._client import meshctl, messages
from idlemesh._client.meshctl import meanwhile
from idlemesh._format.contract import CODE_REJECTED, CODE_STORAGE_QUOTA


@pytest.mark.gateway_flags("--quota=1MiB", "--provider", "--device=cpu")
def test_a_full_quota_has_its_code(mesh, tmp_path):
    mesh.await_providers(1)
    inputs = {"corpus": tmp_path / "text"}
    inputs["corpus"].write_text("word " * (1 << 19))
    assert idlemesh.quote("search", args=["word"], inputs=inputs).refusal.code == CODE_STORAGE_QUOTA
    with pytest.raises(idlemesh.InsufficientFunds) as refused:
        idlemesh.submit("search", args=["word"], inputs=inputs)
    assert pickle.loads(pickle.dumps(refused.value)).code == CODE_STORAGE_QUOTA


@pytest.mark.parametrize("printed", ["plain", "\x1e{", "\x1e[]", "\x1e{}", "\x1e" + "[" * 2000], ids=len)
def test_what_a_module_prints_stays_plain_text(printed):
    assert messages.split(printed) == (printed, [])
    assert messages.error_of(1, printed, idlemesh.JobFailed).code is None


def in_the_background(*args: str) -> None:
    with meanwhile(*args):  # A fixture replaces the attribute of the module.
        pass


@pytest.mark.parametrize(
    "command",
    [
        meshctl.run,
        lambda *args: meshctl._submit(args, idlemesh.Error),
        lambda *args: list(meshctl.lines(*args)),
        in_the_background,
    ],
    ids=["run", "submit", "lines", "meanwhile"],
)
def test_every_kind_of_command_passes_a_rejected_result_on(command, monkeypatch):
    record = json.dumps({"is_error": False, "code": CODE_REJECTED, "text": "job j-1 was wrong", "hint": ""})
    monkeypatch.setattr(meshctl, "executable", lambda: sys.executable)
    with pytest.warns(match="job j-1 was wrong"):
        command("-c", f"import sys; print(chr(30) + {record!r}, file=sys.stderr)")
