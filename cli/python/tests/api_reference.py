"""Writes docs/reference/python.md from the package's signatures and docstrings.

Run it in cli/python: PYTHONPATH=. python tests/api_reference.py

It reads annotations from the source, so the page depends on neither PyTorch nor the version of Python.
"""

import ast
import inspect
import itertools
import re
import textwrap
from pathlib import Path

import idlemesh
from idlemesh._base.options import SubmitOptions
from idlemesh._frameworks.launch import _parser

PAGE = Path(__file__).parents[3] / "docs/reference/python.md"
COMMAND = "PYTHONPATH=. python tests/api_reference.py"
SIGNATURE_WIDTH = 100
# Users get the other classes from functions, so their constructors are left out.
CONSTRUCTED = ("Job", "Run")

HEADER = f"""# Python API

<!-- Generated from the docstrings. To update it, run this in cli/python: {COMMAND} -->

This page lists all that `import idlemesh` gives, and the [options of `python -m idlemesh`](#command-line).
[Start with Python and PyTorch](../python.md) is the guide, and the command reference explains each
[option of a job](cli.md#meshctl-submit)."""


def code(text):
    return f"```py\n{text}\n```"


def table(columns, rows):
    cells = [[" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows]
    return "\n".join(f"| {' | '.join(row)} |" for row in [columns, ["---"] * len(columns), *cells])


def link(name):
    return f"[`{name}`](#{anchor(name)})" if name in idlemesh.__all__ else f"`{name}`"


def anchor(name):
    """Tells a class from a function whose name differs only in case, such as Quote from quote."""
    return f"class-{name.lower()}" if name[0].isupper() else name


def expression(node):
    return ast.unparse(node).replace("'", '"')


def annotation(node):
    """Returns a type without the quotes of a forward reference."""
    return str(node.value) if isinstance(node, ast.Constant) else expression(node)


def parameter(node, default=None):
    text = f"{node.arg}: {annotation(node.annotation)}" if node.annotation else node.arg
    return f"{text} = {expression(default)}" if default else text


def signature(name, function):
    given = function.args
    defaults = [None] * (len(given.args) - len(given.defaults)) + given.defaults
    parts = [part for part in map(parameter, given.args, defaults) if part != "self"]
    if given.vararg:
        parts.append("*" + parameter(given.vararg))
    elif given.kwonlyargs:
        parts.append("*")
    parts.extend(map(parameter, given.kwonlyargs, given.kw_defaults))
    if given.kwarg:
        parts.append("**" + parameter(given.kwarg))
    result = "" if function.name == "__init__" else f" -> {annotation(function.returns)}"
    line = f"{name}({', '.join(parts)}){result}"
    if len(line) <= SIGNATURE_WIDTH:
        return code(line)
    return code("\n".join([f"{name}(", *(f"    {part}," for part in parts), f"){result}"]))


def docstring(node):
    """Yields the blocks of a docstring in Google's style."""
    text = ast.get_docstring(node)
    assert text, f"{node.name} is public, but has no docstring"
    summary, *sections = re.split(r"(?m)^(Args|Returns|Raises|Example):\n", text)
    yield summary.strip()
    for title, indented in zip(sections[::2], sections[1::2], strict=True):
        body = textwrap.dedent(indented).strip()
        entries = [entry.split(": ", 1) for entry in re.split(r"\n(?=\S)", body)]
        if title == "Args":
            declared = [argument.arg for argument in ast.walk(node.args) if isinstance(argument, ast.arg)]
            described = {name.lstrip("*") for name, _ in entries}
            assert described == set(declared) - {"self"}, f"the Args of {node.name} differ from its signature"
            yield table(["Argument", "Meaning"], [(f"`{name}`", meaning) for name, meaning in entries])
        elif title == "Raises":
            yield table(["Raises", "When"], [(link(name), cause) for name, cause in entries])
        elif title == "Returns":
            yield f"**Returns:** {body}"
        else:
            yield code(re.sub(r"(?m)^(>>>|\.\.\.) ?", "", body))


def attributes(statements):
    """Yields the name, the type and the docstring of each public attribute that some statements declare."""
    for node, following in itertools.pairwise([*statements, None]):
        meaning = ""
        if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
            meaning = following.value.value
        if isinstance(node, ast.AnnAssign):
            name, kind = expression(node.target).removeprefix("self."), annotation(node.annotation)
        elif isinstance(node, ast.FunctionDef) and is_property(node) and not node.name.startswith("_"):
            name, kind, meaning = node.name, annotation(node.returns), " ".join(docstring(node))
        else:
            continue
        if not name.startswith("_"):
            yield f"`{name}`", f"`{kind}`", meaning


def is_property(function):
    return any(expression(decorator).endswith("property") for decorator in function.decorator_list)


def describe_function(node):
    yield f"### {node.name}"
    yield signature(f"idlemesh.{node.name}", node)
    yield from docstring(node)


def describe_class(node):
    methods = {member.name: member for member in node.body if isinstance(member, ast.FunctionDef)}
    constructor = methods.get("__init__")
    yield f"### class {node.name}"
    if node.name in CONSTRUCTED:
        yield signature(f"idlemesh.{node.name}", constructor)
    yield from docstring(node)
    if node.bases:
        yield f"Extends {' and '.join(link(expression(base)) for base in node.bases)}."
    rows = list(attributes(node.body + (constructor.body if constructor else [])))
    if any(meaning for _, _, meaning in rows):
        yield table(["Name", "Type", "Meaning"], rows)
    elif rows:
        yield table(["Name", "Type"], [row[:2] for row in rows])
    for name, method in methods.items():
        if not name.startswith("_") and not is_property(method):
            yield f"#### {node.name}.{name}"
            yield signature(name, method)
            yield from docstring(method)


def aliases(modules, text):
    """Yields the definitions of the type aliases that a text names."""
    for module in modules:
        for node in module.body:
            match node:
                case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                    if re.fullmatch(r"([A-Z][a-z]+)+", name) and re.search(rf"\b{name}\b", text):
                        yield f"{name} = {annotation(node.value)}"


def launcher_options():
    for action in _parser()._actions:
        if action.option_strings:
            value = "|".join(action.choices or [action.metavar or "VALUE"])
            flags = ", ".join(action.option_strings)
            meaning = action.help + (f" (default: {action.default})" if action.choices else "")
            yield f"`{flags}`" if action.nargs == 0 else f"`{flags} {value}`", meaning


def render():
    public = [getattr(idlemesh, name) for name in idlemesh.__all__]
    sources = {inspect.getmodule(item) for item in public} | {idlemesh._format.precision}
    modules = {source.__name__: ast.parse(inspect.getsource(source)) for source in sources}

    def describe(item):
        node = next(node for node in modules[item.__module__].body if getattr(node, "name", "") == item.__name__)
        return describe_class(node) if inspect.isclass(item) else describe_function(node)

    classes = [item for item in public if inspect.isclass(item)]
    groups = {
        "Functions": [item for item in public if item not in classes],
        "Classes": [item for item in classes if not issubclass(item, Exception)],
        "Exceptions": [item for item in classes if issubclass(item, Exception)],
    }
    index = [(title, ", ".join(link(item.__name__) for item in items)) for title, items in groups.items()]
    blocks = [HEADER, table(["Kind", "Names"], index)]
    for title, items in groups.items():
        blocks += [f"## {title}", *(block for item in items for block in describe(item))]
    types = code("\n".join(sorted(aliases(modules.values(), "\n".join(blocks)))))
    blocks += ["## Types in signatures", "The package does not export these names.", types, *describe(SubmitOptions)]
    blocks += ["## Command line", "```text\npython -m idlemesh [OPTION...] SCRIPT [ARGUMENT...]\n```"]
    blocks += [_parser().description, table(["Option", "Meaning"], launcher_options())]
    return "\n\n".join(blocks) + "\n"


if __name__ == "__main__":
    PAGE.write_text(render(), "utf-8")
