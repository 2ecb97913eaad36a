"""Helps to divide a test's cases between the default session and a campaign."""

import os
import urllib.error
import urllib.request

import pytest


def long_case(*values):
    """Leaves one set of parameters to the campaign pytorch."""
    return pytest.param(*values, marks=pytest.mark.campaign("pytorch"))


def long_except(values, *defaults):
    """Leaves the values of one parameter to the campaign pytorch, except the defaults."""
    assert all(value in values for value in defaults)
    return [value if value in defaults else long_case(value) for value in values]


def published(model):
    """Returns a model's name, or skips the test if the hub refuses it. A mirror of the hub may hold only some."""
    hub = os.environ.get("HF_ENDPOINT", "https://huggingface.co")
    request = urllib.request.Request(f"{hub}/{model}/resolve/main/config.json", method="HEAD")
    try:
        urllib.request.urlopen(request, timeout=60).close()
    except urllib.error.HTTPError as e:
        if e.code in (403, 404):
            pytest.skip(f"unavailable: {model}")
        raise
    return model
