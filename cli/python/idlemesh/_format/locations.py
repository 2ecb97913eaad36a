"""Connects the runner's errors to the user's source lines, which a model leaves out because providers can read it."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from .._base.errors import Error
from .._base.source import Location, describe

_NODE = re.compile(r'node "([^"]*)"')


class NodeLocations(dict[str, Location]):
    """The source line of each node that invalid elements can make fail, by the node's name."""

    def explain(self, error: Error) -> None:
        """Appends the line of the first node that an error names."""
        location = next((self[name] for name in _NODE.findall(str(error)) if name in self), ())
        if describe(location) not in str(error):
            error.args = (f"{error}{describe(location)}",)

    @contextmanager
    def explaining(self) -> Iterator[None]:
        try:
            yield
        except Error as e:
            self.explain(e)
            raise
