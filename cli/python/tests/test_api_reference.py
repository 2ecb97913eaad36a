import ast

import api_reference
import pytest


@pytest.fixture(scope="module")
def shared_mesh():
    """Replaces the session's mesh, which these tests do not need."""


def test_page_is_current():
    page = api_reference.PAGE.read_text("utf-8")
    assert page == api_reference.render(), f"run this in cli/python: {api_reference.COMMAND}"


@pytest.mark.parametrize(
    ("body", "message"),
    [("pass", "has no docstring"), (r'"Adds.\n\nArgs:\n    a: A number."', "differ from its signature")],
)
def test_incomplete_docstring_is_refused(body, message):
    function = ast.parse(f"def add(a, b) -> int: {body}").body[0]
    with pytest.raises(AssertionError, match=message):
        list(api_reference.describe_function(function))
