"""What a command passes on to the Python processes that it starts. A command is a launcher, or a notebook's kernel."""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from .._format.precision import Precision
from .._remote.budget import DEFAULT_TOTAL, Budget
from .attachment import Attachment

VARIABLE = "IDLEMESH_COMMAND"


class Command(NamedTuple):
    """The settings with which each process of a command gets its device."""

    process: int
    account: str
    """The file of the budget."""
    options: Mapping[str, Any]
    precision: Precision
    compare: bool
    dry_run: bool

    @classmethod
    def inherited(cls) -> "Command | None":
        """Returns the current settings of the command that this process belongs to.

        The environment only says where they are, because a fork server or a pool keeps the one that it started with.
        """
        if VARIABLE not in os.environ:
            return None
        account, author = json.loads(os.environ[VARIABLE])
        return cls(*json.loads(Budget(Path(account)).settings(author)))

    @classmethod
    def begin(cls, attachment: Attachment, id: str) -> "Command":
        """Makes this process's settings those of its children. Within another command, that one's budget holds too."""
        options = dict(attachment.options)
        total = options.pop("max_total", None) or DEFAULT_TOTAL
        outer = cls.inherited()
        if outer is None or outer.process == os.getpid():
            process, account = os.getpid(), os.fspath(Budget.create(id, total).path)
        else:
            process, account = outer.process, outer.account
        command = cls(process, account, options, attachment.precision, attachment.compare, attachment.dry_run)
        command.budget.save_settings(json.dumps(command, default=os.fspath))
        os.environ[VARIABLE] = json.dumps([account, os.getpid()])
        return command

    @property
    def budget(self) -> Budget:
        return Budget(Path(self.account))
