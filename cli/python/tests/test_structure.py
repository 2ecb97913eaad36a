import ast
import graphlib
import importlib.util
from pathlib import Path

import idlemesh

# A stage may import only from earlier rows. docs/internals/architecture.md describes them.
STAGES = [
    ["_base"],
    ["_format"],
    ["_client"],
    ["_ops", "_remote"],
    ["_capture"],
    ["_checkpoint", "_lower"],
    ["_compile"],
    ["_dynamic_shapes"],
    ["_traces"],
    ["_device", "_inference", "_training"],
    ["_frameworks"],
    ["__main__"],
]


def imports():
    """Maps each module to those of the package that it imports, also inside functions and for annotations."""
    root = Path(idlemesh.__file__).parent
    files = {".".join(path.relative_to(root.parent).with_suffix("").parts): path for path in root.rglob("*.py")}
    graph = {name.removesuffix(".__init__"): set() for name in files}
    for name, path in files.items():
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if not isinstance(node, ast.ImportFrom) or not node.level:
                continue
            source = importlib.util.resolve_name("." * node.level + (node.module or ""), name.rpartition(".")[0])
            assert source in graph, f"{name} imports the unknown module {source}"
            members = [f"{source}.{alias.name}" for alias in node.names]
            graph[name.removesuffix(".__init__")].update(member if member in graph else source for member in members)
    del graph["idlemesh"]
    return graph


def test_imports_go_to_earlier_stages_and_form_no_cycle():
    rows = {stage: i for i, row in enumerate(STAGES) for stage in row}
    graph = imports()
    for module, sources in graph.items():
        stage = module.split(".")[1]
        assert stage in rows, f"{module} belongs to no stage"
        for source in sources:
            other = source.split(".")[1]
            assert other == stage or rows[other] < rows[stage], f"{module} imports {source}"
    graphlib.TopologicalSorter(graph).prepare()
