"""Runs kernels in Wasmtime with canonical NaNs. Each line of the input is a case, and each of the output a result."""

import base64
import json
import struct
import sys

import wasmtime

STACK, ROW, INPUTS, CELLS_IN_LIST = 0x1000_0000, 0x2000_0000, 0x4000_0000, 4

config = wasmtime.Config()
config.cranelift_nan_canonicalization = True
engine = wasmtime.Engine(config)


def wrap(value, bits):
    return (value + (1 << bits - 1)) % (1 << bits) - (1 << bits - 1)


def run(case):
    store, linker = wasmtime.Store(engine), wasmtime.Linker(engine)
    cells = [0] * 3 * CELLS_IN_LIST
    signature = wasmtime.FuncType([wasmtime.ValType.i32(), wasmtime.ValType.i64()], [])
    for i, (name, combine) in enumerate((("add", lambda a, b: wrap(a + b, 64)), ("min", min), ("max", max))):

        def accumulate(cell, value, first=i * CELLS_IN_LIST, combine=combine):
            cells[first + cell] = combine(cells[first + cell], value)

        linker.define_func("mesh_kernel_v1", name, signature, accumulate)
    exports = linker.instantiate(store, wasmtime.Module(engine, base64.b64decode(case["Code"]))).exports(store)
    memory, function, stack_pointer = exports["memory"], exports["trial"], exports["stack"]
    memory.write(store, base64.b64decode(case["Inputs"]), INPUTS)
    top, size = stack_pointer.value(store), case["RowSize"]
    types = [str(t) for t in function.type(store).params[2:]]
    arguments = [value_of(t, bits) for t, bits in zip(types, case["Arguments"] or [])]
    rows, first_trap = b"", -1
    for item in range(case["First"], case["First"] + case["Items"]):
        memory.write(store, bytes(size), ROW)
        memory.write(store, bytes(top - STACK + 1), STACK)
        stack_pointer.set_value(store, top)
        try:
            function(store, wrap(item, 32), ROW, *arguments)
        except wasmtime.Trap:
            first_trap = item if first_trap < 0 else first_trap
        rows += memory.read(store, ROW, ROW + size)
    store.close()
    return {"Rows": base64.b64encode(rows).decode(), "Cells": cells, "FirstTrap": first_trap}


def value_of(type_name, bits):
    return struct.unpack_from({"i32": "<i", "i64": "<q", "f32": "<f", "f64": "<d"}[type_name], struct.pack("<Q", bits))[0]


for line in sys.stdin:
    print(json.dumps(run(json.loads(line))), flush=True)
