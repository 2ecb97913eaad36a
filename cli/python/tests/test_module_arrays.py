import tempfile
from pathlib import Path

import idlemesh
import numpy as np
import pytest
from idlemesh._client import arrays

MODULE = Path(__file__).parent / "testdata/scale"


def test_module_takes_arrays_and_returns_them(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    (tmp_path / "scratch").mkdir()
    x = np.arange(6, dtype=">f4").reshape(2, 3).T
    inputs = {"x": x, "ids.npy": [7, 2**60]}
    assert idlemesh.quote(MODULE, ["3"], inputs=inputs).upload_bytes
    outputs = idlemesh.submit(MODULE, ["3"], inputs=inputs).arrays()
    assert outputs.keys() == {"ids", "y"} and outputs["ids"].tolist() == [7, 2**60]
    np.testing.assert_array_equal(outputs["y"], (3 * x).astype("f4"), strict=True)
    assert not list((tmp_path / "scratch").iterdir())
    with pytest.raises(idlemesh.JobFailed, match=r"x.npy has the dtype '<f8'.*astype\('f4'\)"):
        idlemesh.submit(MODULE, ["3"], inputs=inputs | {"x": np.ones((1, 1))}).arrays()


@pytest.mark.parametrize(
    ("inputs", "message"),
    [
        ({"x": np.array([{}])}, "dtype object"),
        ({"x": None}, "dtype object"),
        ({"x": ["a.txt", "b.txt"]}, "dtype <U5"),
        ({"x": b""}, "dtype .S"),
        ({"x": [[1], [2, 3]]}, "neither a path nor an array"),
        ({"x": np.ma.masked_less([1, 2], 2)}, "has a mask"),
        ({"x": np.ones(1), "x.npy": __file__}, "two inputs would be /in/x.npy"),
    ],
)
def test_inputs_that_a_module_cannot_read_are_refused(inputs, message):
    with pytest.raises(idlemesh.InvalidInput, match=message):
        idlemesh.submit("hello", inputs=inputs)


def test_outputs_keep_their_directories_and_are_never_unpickled(tmp_path):
    (tmp_path / "task-1").mkdir()
    (tmp_path / "stdout").touch()
    np.save(tmp_path / "task-1/r.npy", np.float32(2))
    assert arrays.read_outputs(tmp_path) == {"task-1/r": 2}
    np.save(tmp_path / "objects.npy", np.array([{}]))
    with pytest.raises(idlemesh.Error, match="objects.npy is not a readable array"):
        arrays.read_outputs(tmp_path)
