"""Switches modules to evaluation mode and back through their own eval and train, which may do more than set a flag."""

from collections.abc import Collection, Iterable

import torch


def enter_evaluation(modules: Collection[torch.nn.Module]) -> None:
    for module in _outermost(modules):
        module.eval()


def leave_evaluation(training: Collection[torch.nn.Module]) -> None:
    """Puts the given modules back into training mode, and leaves their other submodules in evaluation mode."""
    wanted = set(map(id, training))
    for outer in _outermost(training):
        for module in outer.modules():
            if module.training != (id(module) in wanted):
                module.train(id(module) in wanted)


def _outermost(modules: Collection[torch.nn.Module]) -> Iterable[torch.nn.Module]:
    inner = {id(child) for module in modules for child in module.children()}
    return [module for module in modules if id(module) not in inner]
