"""Runs functions with the mesh as their device, and compares them with local runs."""

from contextlib import contextmanager

import torch
from idlemesh._device.session import Session
from idlemesh._remote.link import Link


class SharedLink(Link):
    """Lets many sessions use one service, which saves starting a job for each. They cannot load large weights."""

    def __init__(self):
        super().__init__({"max_total": 5, "audit": "none"}, "float32", None)

    def close(self, has_succeeded):
        pass

    def end(self, has_succeeded=True):
        super().close(has_succeeded)


@contextmanager
def on_mesh(link=None, **options):
    session = Session(link or Link({"max_total": 5, "audit": "none"}, "float32", None), **options)
    session.open()
    has_succeeded = False
    try:
        yield session
        has_succeeded = True
    finally:
        session.close(has_succeeded, keeps_tensors=True)


def run_both(function, link=None, **options):
    """Asserts that a function returns the same on the mesh as here, and returns the statistics of its session."""
    torch.manual_seed(0)
    want = function()
    torch.manual_seed(0)
    with on_mesh(link, **options) as session:
        got = function()
    torch.testing.assert_close(got, want, rtol=1e-3, atol=2e-5, equal_nan=True)
    assert session.statistics.graphs
    return session.statistics
