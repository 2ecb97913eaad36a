"""Errors cross from meshctl as codes."""

import pickle

import idlemesh
import pytest
from idlemesh._client import messages
from idlemesh._format.contract import CODE_STORAGE_QUOTA


@pytest.mark.gateway_flags("--quota=1MiB", "--provider", "--device=cpu")
def test_a_full_quota_has_its_code(mesh, tmp_path):
    mesh.await_providers(1)
    inputs = {"data": tmp_path / "data"}
    inputs["data"].write_bytes(bytes(2 << 20))
    assert idlemesh.quote("hello", inputs=inputs).refusal.code == CODE_STORAGE_QUOTA
    with pytest.raises(idlemesh.InsufficientFunds) as refused:
        idlemesh.submit("hello", inputs=inputs)
    assert pickle.loads(pickle.dumps(refused.value)).code == CODE_STORAGE_QUOTA


@pytest.mark.parametrize("printed", ["plain", "\x1e{", "\x1e[]", "\x1e{}", "\x1e" + "[" * 2000], ids=len)
def test_what_a_module_prints_stays_plain_text(printed):
    assert messages.split(printed) == (printed, [])
    assert messages.error_of(1, printed, idlemesh.JobFailed).code is None
