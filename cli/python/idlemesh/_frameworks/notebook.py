"""Makes the mesh the GPU of a process that is already running, such as a notebook's kernel or a REPL."""

import atexit
import importlib
import os
import sys
import weakref
from collections.abc import Mapping
from typing import Any, ClassVar

from .._base.errors import Error, InvalidInput
from .._base.patching import patch_on_import
from .._base.versions import check_torch
from .._format.precision import Precision
from . import children, local_training
from .attachment import Attachment
from .driver import Driver
from .patches import patches_of_libraries


class Notebook:
    """The run of an interactive process, which lasts until that exits."""

    current: ClassVar["Notebook | None"] = None

    def __init__(self, options: Mapping[str, Any], precision: Precision, compare: bool) -> None:
        self.attachment = Attachment(dict(options), precision, compare, is_script=True)
        self._driver = Driver(self.attachment, None, is_interactive=True)
        self._process = os.getpid()

    def open(self) -> None:
        self._driver.open()
        local_training.watch(self.attachment)
        patch_on_import(patches_of_libraries(self._driver))
        children.pass_on_devices()
        # The first finalizer registers the exit handler that removes temporary files, which must outlast the session.
        weakref.finalize(self, int).detach()
        atexit.register(self._close)
        shell = getattr(sys.modules.get("IPython"), "get_ipython", lambda: None)()
        if shell is not None:
            shell.events.register("post_run_cell", lambda result: self._end_cell(shell, result))

    def change(self, options: Mapping[str, Any], precision: Precision) -> None:
        if precision not in ("float32", self.attachment.precision):
            self._driver.use_int8()
        self._driver.change_options(options)
        self._driver.end_command()

    def _end_cell(self, shell: Any, result: Any) -> None:
        """Runs what a cell has queued, so that an error belongs to that cell, and its service can then fall asleep."""
        session = self._driver.session()
        if session is None or result is None:
            return
        # After an error of the mesh or an interrupt, waiting again would only repeat it, or ignore the user.
        if isinstance(result.error_in_exec, (Error, KeyboardInterrupt)):
            return
        try:
            session.finish()
        except (Exception, KeyboardInterrupt) as e:  # noqa: BLE001 - IPython would report it as this callback's own.
            shell.showtraceback(exception_only=True)
            result.error_in_exec = result.error_in_exec or e

    def _close(self) -> None:
        """Ends the job without waiting for its queue, since nothing can read the results any longer."""
        if os.getpid() == self._process:
            self._driver.discard()
            self._driver.end_command()


def attach_process(options: Mapping[str, Any], precision: Precision, compare: bool) -> Attachment:
    """Gives the mesh to this process, or changes its options if it has the mesh already."""
    if Notebook.current is not None:
        Notebook.current.change(options, precision)
        return Notebook.current.attachment
    importlib.import_module("torch")
    check_torch()
    if Driver.of_script is not None:
        if options:
            raise InvalidInput("the script has the mesh already; give these options to python -m idlemesh")
        return Driver.of_script.attachment
    notebook = Notebook(options, precision, compare)
    notebook.open()
    Notebook.current = notebook
    return notebook.attachment
