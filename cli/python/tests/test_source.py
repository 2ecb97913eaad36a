"""The user's code is told from libraries, wherever those are installed."""

from unittest import mock

import pytest
from idlemesh._base.source import is_users
from idlemesh._frameworks import launch


def write(file, text=""):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return str(file)


def test_a_package_installed_beside_the_script_is_a_library(tmp_path):
    write(tmp_path / "layers-1.0.dist-info/RECORD", "layers/dense.py,sha256=0,0\n")
    assert not is_users(write(tmp_path / "layers/dense.py"))
    assert is_users(write(tmp_path / "train.py")) and is_users("<stdin>")


def test_a_clone_is_a_library_but_its_examples_and_namesakes_are_not(tmp_path):
    clone = tmp_path / "transformers"
    write(clone / "src/transformers/modeling_utils.py")
    assert not is_users(write(clone / "src/transformers/models/bert.py"))
    assert is_users(write(clone / "examples/train.py"))
    assert is_users(write(tmp_path / "project/transformers/attention.py"))


def test_a_warning_under_the_launcher_names_the_line_of_the_script(tmp_path):
    script = write(tmp_path / "train.py", "from idlemesh._base.errors import warn\nwarn('slow')")
    with pytest.warns(UserWarning, match="slow") as caught:
        launch._run(script, mock.Mock())
    assert (caught[0].filename, caught[0].lineno) == (script, 2)
