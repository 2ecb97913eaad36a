"""The kinds of Python object in which a training script can keep a setting, such as the weight of a loss.

Each function makes a holder for a named setting, and returns the functions that read and write it.
"""

import argparse
import collections
import contextvars
import functools
import os
import threading
import types

import numpy as np
import torch


def _item(config, key):
    def write(value):
        config[key] = value

    return lambda: float(config[key]), write


def _attribute(config, name):
    return lambda: getattr(config, name), lambda value: setattr(config, name, value)


def _closure(_name, _model):
    setting = None

    def write(value):
        nonlocal setting
        setting = value

    return lambda: setting, write


def _global(_name, _model):
    def read():
        return SETTING

    def write(value):
        global SETTING
        SETTING = value

    variables = {"__name__": __name__, "__file__": __file__}  # Each script has its own, as in a new process.
    return types.FunctionType(read.__code__, variables), types.FunctionType(write.__code__, variables)


def _own_module(_name, _model):
    config = types.ModuleType("config")
    config.__file__ = __file__
    return lambda: config.setting, lambda value: setattr(config, "setting", value)


def _class_attribute(_name, _model):
    class Config:
        setting = None

    config = Config()
    return lambda: config.setting, lambda value: setattr(Config, "setting", value)


class _Slots:
    __slots__ = ("setting",)


def _set(_name, _model):
    settings = set()

    def write(value):
        settings.clear()
        settings.add(value)

    return lambda: max(settings), write


def _deque(_name, _model):
    recent = collections.deque(maxlen=1)
    return lambda: recent[-1], lambda value: recent.append(value)


def _partial(_name, _model):
    read = functools.partial(lambda setting: setting)
    return read, lambda value: read.keywords.update(setting=value)


def _buffer(name, model):
    model.register_buffer(name, torch.zeros(()))
    return lambda: getattr(model, name), lambda value: getattr(model, name).fill_(value)


def _context_variable(name, _model):
    variable = contextvars.ContextVar(name)
    return lambda: variable.get(), lambda value: variable.set(value)


def _environ(name, _model):
    key = f"TRAINING_{name.upper()}"
    return lambda: float(os.environ[key]), lambda value: os.environ.update({key: str(value)})


# A pick-up by ID restores these.
IN_STATE = {"model-attribute": lambda name, model: _attribute(model, name), "buffer": _buffer}

# The package finds these through the script's functions, so resume= restores them too.
IN_FUNCTIONS = {
    "dict": lambda name, _: _item({}, name),
    "list": lambda *_: _item([None], 0),
    "small-array": lambda *_: _item(np.zeros(4), 2),
    "attribute": lambda name, _: _attribute(argparse.Namespace(), name),
    "slots": lambda *_: _attribute(_Slots(), "setting"),
    "closure": _closure,
    "global": _global,
    "own-module": _own_module,
    "class-attribute": _class_attribute,
    "set": _set,
    "deque": _deque,
    "partial": _partial,
}

# The script must bring these into a new process itself.
OPAQUE = {
    "large-array": lambda *_: _item(np.zeros(100_000), 77_777),
    "context-variable": _context_variable,
    "thread-local": lambda name, _: _attribute(threading.local(), name),
    "environ": _environ,
    "library-module": lambda name, _: _attribute(argparse, f"training_{name}"),
}

HOLDERS = IN_STATE | IN_FUNCTIONS | OPAQUE
