"""Compares nested results up to rounding."""

import pytest
import torch


def assert_same(got, want, path=""):
    if isinstance(want, dict):
        assert got.keys() == want.keys(), path
        for key in want:
            assert_same(got[key], want[key], f"{path}/{key}")
    elif isinstance(want, (list, tuple)):
        assert_same(dict(enumerate(got)), dict(enumerate(want)), path)
    elif torch.is_tensor(want):
        torch.testing.assert_close(got, want, atol=1e-4, rtol=1e-4, msg=lambda text: f"{path}: {text}")
    else:
        assert type(got) is type(want) and got == pytest.approx(want, abs=1e-4), (path, got, want)
