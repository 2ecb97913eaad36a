"""Goes through a loop on the user's objects and writes its jobs, of which a streamed run has several."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import torch

from .._base.collector import collecting_rarely
from .._base.errors import InvalidInput, listed, warn
from .._capture.objects import Path
from .._capture.side_effects import changed_names, is_plain_value
from .._capture.snapshot import Leaf, Snapshot
from .._capture.state import State, Variable
from .._checkpoint import edits, origins
from .._checkpoint.checkpoint import (
    TRACE_FORMAT,
    Checkpoint,
    GeneratorStates,
    Header,
    Place,
    Span,
    StateFile,
    count_lines,
    kept_after,
)
from .._checkpoint.generators import TORCH, Generators, checksum_of
from .._checkpoint.journal import JOURNAL
from .._format.kept import Plan, decide
from .._format.locations import NodeLocations
from .epochs import Loop, OtherData, Schedule
from .job_files import TrainingJob
from .resume import Elements, Start

_TRAIN_ON = "to train on other batches from its state, call its load and leave out resume"


class NothingLeft(InvalidInput):
    """A call that should finish a run has no step after the checkpoint."""

    def __init__(self, steps: int, is_final: bool, objects: Mapping[str, object]) -> None:
        super().__init__(f"the run has trained all {steps:,} batches of this call; raise epochs, or {_TRAIN_ON}")
        self.is_final, self.objects = is_final, objects


class Preparation:
    """A run whose jobs are being written. Outside the context tracing, the user's objects are as they were."""

    def __init__(self, loop: Loop, checkpoint: Checkpoint | None = None, finishes: bool = False) -> None:
        """With a checkpoint, the run is a further stage, or with finishes it completes the checkpoint's own run."""
        self.loop, self._checkpoint, self._finishes = loop, checkpoint, finishes
        self._state = State(loop.roots)
        self._generators = Generators(self._state.backup(), {"loader": loop.loader, "validation": loop.validation})
        self._has_gradients = torch.is_grad_enabled()
        self._position: Snapshot | None = None  # These are the objects after the last sample so far.
        self._random: dict[str, str] = {}  # These are the random generators' states after that sample.
        self._users_leaves: Mapping[Path, Leaf] = {}  # These are the objects as they were last given back to the user.
        # These are the user's own tensors, from before a checkpoint has replaced some by stand-ins.
        self._users_tensors: Mapping[Path, torch.Tensor] = {}
        self._frozen: dict[str, int] = {}
        self.lines: Sequence[str] = ()
        """The metrics of the run's samples before the next job."""
        self.kept: dict[str, Place] = {}
        """The checkpoints that the run's earlier jobs have kept."""
        self.locations = NodeLocations()
        """The source lines of the newest job's nodes."""
        self.spans: list[Span] = []
        # These are the variables after the earlier jobs.
        self._carried: Mapping[str, Callable[[], Elements] | StateFile] | None = None
        self.resumed_job = checkpoint.job if checkpoint else ""
        self.autocasts = checkpoint is None or checkpoint.header.autocasts
        self.granted_format = checkpoint.granted_format if checkpoint else None
        """The format of the large products in the run's earlier jobs."""
        self._saved: Header  # This is the header of the job that was saved last.
        # The first use of tracing sets these fields.
        self.schedule: Schedule
        self.first_settings: Snapshot
        """The schedulers and the optimizers' settings before the run."""
        self._start: Start
        self._first_random: dict[str, str]

    @contextmanager
    def tracing(self) -> Iterator[None]:
        """Brings the objects to the last sample so far, and afterwards gives them back to the user."""
        objects = self._state.backup()
        with ExitStack() as stack:
            stack.enter_context(collecting_rarely())
            stack.callback(objects.restore)
            stack.enter_context(torch.set_grad_enabled(self._has_gradients))
            if self._position is None:
                self._begin(objects, stack)
            else:
                self._return(objects, stack)
            yield
            self._position, self._random = self._state.backup(), self._generators.states()
        self._users_leaves = objects.leaves

    def note_load(self) -> None:
        """Accepts what a load has written to the objects between two jobs."""
        self._users_leaves = self._state.backup().leaves
        self.schedule.steps.allow_loading()

    def _begin(self, objects: Snapshot, stack: ExitStack) -> None:
        """Sets the objects up for the run's first step, or for the step after the checkpoint that it finishes."""
        loop, state, checkpoint = self.loop, self._state, self._checkpoint
        users_random = self._generators.states()
        self._users_tensors = {found.path: found.tensor for found in objects.tensors}
        start = self._start = Start(loop, objects, self._generators)
        if checkpoint is None:
            start.follow_load()
        elif self._finishes:
            start.rewind(checkpoint, len(checkpoint.lines) + checkpoint.position.local_calls)
        else:
            start.follow(checkpoint)
        header = start.header
        header.torch_seed = torch.initial_seed()
        self._first_random = self._generators.states()
        stack.enter_context(state.borrowed(keeps_gradients=not loop.is_train or header.first_accumulated > 0))
        self.schedule = Schedule(loop, state, header)
        steps = self.schedule.steps
        state.changing.update(
            v.name for v in state.variables.values() if start.is_stand_in(v)
        )  # The elements of a stand-in are made up, so Python must not read them.
        self.first_settings = steps.optimizers.settings
        header.hosts, header.settings = steps.optimizers.descriptions(), list(steps.optimizers.numbers().items())
        header.inherited = steps.journal.initial_leaves(start.inherited)
        if checkpoint is None:
            _warn_of_lost_moments(objects)
            return
        steps.journal.objects.update(checkpoint.objects)
        if self._finishes:
            try:
                self._catch_up(checkpoint)
            except OtherData:
                self._generators.restore(users_random)
                raise

    def _return(self, objects: Snapshot, stack: ExitStack) -> None:
        """Brings the objects back to the last sample, after the user has had them between two parts of a stream."""
        changed = changed_names(self._users_leaves, objects.leaves)
        if changed:
            raise InvalidInput(
                f"{listed(changed)} cannot change in a run that has started; stop the run, and resume it"
            )
        users_random = self._generators.states()
        drawn = {name: state for name, state in users_random.items() if state != self._random[name]}
        stack.callback(self._generators.restore, drawn)
        self._generators.restore(self._random)
        stack.enter_context(self._state.borrowed(continues=self._position))

    def _catch_up(self, checkpoint: Checkpoint) -> None:
        """Repeats the Python code of the steps that were trained, and checks that it leads to the checkpoint."""
        schedule, start = self.schedule, self._start
        trained = count_lines(checkpoint.lines, "train")
        if checkpoint.history.is_legacy:
            schedule.skip_batches(trained + count_lines(checkpoint.lines, "validation"))
            warn("an earlier release has submitted this run, so the batches that are skipped cannot be checked")
        else:
            schedule.skip(min(trained, 1), checkpoint.header.first_batch)
            for calls, leaves in start.header.edits:
                schedule.skip(calls)
                if start.loader is not None:
                    start.loader.apply(dict(leaves))
                    start.loader.refuse_lost()
            schedule.skip(len(checkpoint.lines) + checkpoint.position.local_calls)
            self._compare(checkpoint, trained)
        if schedule.trained != trained:
            raise InvalidInput(f"the run has trained {trained:,} batches, but this call has fewer; {_TRAIN_ON}")
        schedule.steps.traces.audit()

        own = {name for name, path in checkpoint.header.originals.items() if path in start.edited}
        names = [name for name in checkpoint.tensors if name != JOURNAL]
        self._carried = {name: _reader(checkpoint, self._state, name, name in own) for name in names}
        self.lines, self.kept, self.spans = checkpoint.lines, checkpoint.kept, checkpoint.spans

    def _compare(self, checkpoint: Checkpoint, trained: int) -> None:
        """Refuses a resumed call whose data differs from the run's, and warns if its values or operations do."""
        schedule, reached = self.schedule, self.schedule.position
        if reached.data != checkpoint.position.data or schedule.samples != len(checkpoint.lines):
            raise InvalidInput(
                f"this call does not start with the {trained:,} batches that the run has trained; give it the same "
                f"loader, validation and accumulation, or {_TRAIN_ON}"
            )
        latest = schedule.steps.journal.latest_leaves()
        missing = (name for name in self._state.view.tensors if name not in checkpoint.tensors)
        for variable in map(self._state.variables.__getitem__, missing):
            if variable.originals is None and not variable.is_gradient and 0 not in variable.shape:
                raise InvalidInput(f"the run has no tensor {variable.name}; call its load, and leave out resume")
        values = {path: leaf for path, leaf in checkpoint.leaves.items() if is_plain_value(leaf) and path in latest}
        others = {path: latest[path] for path, leaf in values.items() if not edits.are_equal(leaf, latest[path])}
        names = changed_names({}, others)
        if checkpoint.header.trace_format == TRACE_FORMAT and reached.traces != checkpoint.position.traces:
            names.append("the step's operators or their numbers")
        if names:
            warn(f"at step {trained:,}, this call differs from the run in {listed(names)}; the call's values apply")

    def new_job(self) -> TrainingJob:
        loop = self.loop  # The user's own step may repair its gradients before the update.
        checks_gradients = loop.is_train and loop.devices == 1
        return TrainingJob(loop.devices, loop.precision, self.autocasts, checks_gradients)

    def fill(self, job: TrainingJob, is_full: Callable[[], bool] = bool) -> None:
        """Adds samples to a job until it is full or the run ends."""
        if not len(job.samples):
            self.schedule.steps.journal.restart()
        self.schedule.fill(job, is_full)
        if self._checkpoint is not None and self.schedule.is_finished and not len(job.samples):
            raise NothingLeft(self.schedule.trained, self._checkpoint.is_final, self.schedule.steps.journal.objects)

    def has_passed(self, job: str) -> bool:
        return bool(self.spans) and self.spans[-1].job == job

    def lines_before(self, newest_job: str) -> Sequence[str]:
        return self.lines[: self.spans[-1].first] if self.has_passed(newest_job) else self.lines

    def pass_job(self, job: str, lines: Sequence[str], files: Mapping[str, StateFile]) -> None:
        """Makes the next job start from the results of the one that was saved last."""
        self.kept = kept_after(self._saved, job, lines)
        self.spans.append(Span(job, len(self.lines), len(self.lines) + len(lines)))
        self.lines = [*self.lines, *lines]
        self._carried = files

    def complete(self, job: TrainingJob) -> None:
        """Writes the graphs of a job's steps, which the caller must audit before it submits the job."""
        schedule = self.schedule
        job.add_graphs(schedule.steps, schedule.seed, list(schedule.returned.tensors), schedule.is_finished)
        is_unused = self._generators.states()[TORCH] == self._first_random[TORCH]
        if schedule.is_finished and is_unused and schedule.steps.has_random_operators():
            torch.randint(2, ())  # The next new run gets another seed.

    def save(self, job: TrainingJob) -> None:
        """Writes the model of a complete job, with the first value of each variable and the journal."""
        variables, carried = self._state.variables, self._carried
        if carried is None:
            kept = [name for name, variable in variables.items() if self._start.carries(variable)]
        else:  # An interrupted job also has variables that only its later steps would have created.
            kept = [name for name in carried if name in variables]

        def elements_of(variable: Variable) -> Elements | None:
            source = (carried or {}).get(variable.name)
            if source is None:
                return _without_spoiled_gradient(variable, self._start.elements_of(variable))
            return source if isinstance(source, StateFile) else _without_spoiled_gradient(variable, source())

        saved = job.declare_variables(kept, elements_of)
        _, plan = decide(Plan(self.schedule.keeping.points), self.lines)
        plan = replace(plan, best={name: mean for name, mean in plan.best.items() if name in self.kept})
        job.inputs |= plan.write(job.model.parent)
        header = self._saved = replace(self._header(job, saved), keep=plan.encode())
        for name in header.changed:
            for tensor in variables[name].originals or ():
                origins.note_submitted(self._users_tensors.get(header.originals[name], tensor), header.key)
        job.save(self.schedule.steps.journal.encode(header.encode()))

    def _header(self, job: TrainingJob, saved: Sequence[Variable]) -> Header:
        """Returns the header of a job's journal, which says what the saved variables are and where they belong."""
        variables, schedule, header = self._state.variables, self.schedule, self._start.header
        tensors = {v.name: v.originals[0] for v in variables.values() if v.originals and not v.is_stacked}
        changed = {variable.name: variable for variable in saved if variable.name in tensors}
        replaced = schedule.steps.journal.paths()
        for name in (job.read & tensors.keys()) - changed.keys() - self._frozen.keys():
            self._frozen[name] = next(iter(variables[name].checksums), 0)
        frozen = [name for name in self._frozen if name not in changed and variables[name].paths[0] not in replaced]
        return replace(
            header,
            originals={name: variables[name].paths[0] for name in tensors},
            changed=list(changed),
            float_shapes={v.name: v.shape for v in saved if v.dtype.is_floating_point},
            earlier_lines=self.lines,
            settings=[x for x in header.settings if x[0] not in replaced and x[0] not in self._start.inherited],
            kept=dict(self.kept),
            spans=list(self.spans),
            tensors=list(schedule.returned.tensors.items()),
            is_last=schedule.is_finished,
            trace_format=TRACE_FORMAT,
            autocasts=self.autocasts,
            first_batch=schedule.first_batch,
            generators=self._used_generators(header),
            types={name: str(v.dtype) for name, v in changed.items() if v.paths[0] in self._start.inherited},
            frozen={name: self._frozen[name] for name in sorted(frozen)},
        )

    def _used_generators(self, earlier: Header) -> dict[str, GeneratorStates]:
        """Returns the random generators' states for a header.

        It leaves out the generators that no run has drawn from, since the provider can read the journal.
        """
        used: dict[str, GeneratorStates] = {}
        for name, last in self._generators.states().items():
            first = self._first_random[name]
            outdated = earlier.generators[name].outdated if name in earlier.generators else ()
            if last != first or outdated:
                used[name] = GeneratorStates(first, last, list(dict.fromkeys([*outdated, checksum_of(first)])))
        return used


def _reader(checkpoint: Checkpoint, state: State, name: str, is_edited: bool) -> Callable[[], Elements]:
    """Returns a function that gives a variable's elements, so that only one is in memory at a time."""
    if is_edited:
        return lambda: origins.exact_elements((state.variables[name].originals or [])[0])
    return lambda: checkpoint.elements_of(name)


def _without_spoiled_gradient(variable: Variable, elements: Elements | None) -> Elements | None:
    """Replaces a sum of gradients that is not finite by zeros, since the run would only fail on it again."""
    if variable.is_gradient and isinstance(elements, torch.Tensor) and not elements.isfinite().all():
        warn("some gradients that have been accumulated since the last update are not finite, so they start from zero")
        return torch.zeros_like(elements)
    return elements


def _warn_of_lost_moments(objects: Snapshot) -> None:
    """Warns if float16 has turned second moments into zeros, by which the next update would divide."""
    for path, tensor, _ in objects.tensors:
        is_moment = path[-1] in ("['exp_avg_sq']", "['square_avg']") and tensor.dtype is torch.float16
        if is_moment and not origins.has_exact(tensor) and not tensor.all():
            warn(
                "the optimizer's second moments are in float16, where small ones have become zero, so the loss may "
                "jump; continue with resume, which also takes the file of run.save"
            )
            return
