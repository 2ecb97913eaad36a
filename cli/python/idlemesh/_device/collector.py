"""Runs Python's garbage collector between the steps of a large model, and not within them.

A step's queue has up to 100,000 objects, none of which is garbage. They would trigger a collection every few calls, and
a full one every few steps, which walks the million objects of the libraries for longer than those steps take.
"""

import gc

_MIN_ENTRIES = 500  # A shorter queue seldom triggers a collection.
_OBJECTS_PER_ENTRY = 20  # A queued call creates fewer Python objects than this.
_QUEUES_PER_FULL_COLLECTION = 64


class Collector:
    """Schedules garbage collection for a session. It does nothing if the script has turned the collector off."""

    def __init__(self) -> None:
        self.has_new_model = False
        """Whether a model has moved to the device since the objects were frozen."""
        self._frozen_before = gc.get_freeze_count()
        # These are the script's own thresholds, for as long as this object has replaced them.
        self._thresholds: tuple[int, int, int] | None = None
        self._queues = 0

    def after_step(self, entries: int) -> None:
        """Raises the collector's threshold above what a step with so many queued calls allocates.

        After a new model's first step, it also freezes the live objects, so that collections skip them. It collects
        once before that, which frees any earlier model.
        """
        if entries < _MIN_ENTRIES or not gc.isenabled():
            return
        if self.has_new_model:
            self.has_new_model = False
            gc.unfreeze()
            gc.collect()
            gc.freeze()
        first, *others = thresholds = gc.get_threshold()
        if 0 < first < entries * _OBJECTS_PER_ENTRY:
            self._thresholds = self._thresholds or thresholds
            gc.set_threshold(entries * _OBJECTS_PER_ENTRY, *others)

    def after_queue(self) -> None:
        """Collects the script's own garbage, which may hold tensors, while the queue is empty."""
        if self._thresholds is not None and gc.isenabled():
            self._queues += 1
            gc.collect(1 if self._queues % _QUEUES_PER_FULL_COLLECTION else 2)

    def unfreeze(self) -> None:
        """Lets gc.get_objects find every object again."""
        if gc.get_freeze_count() > self._frozen_before:
            gc.unfreeze()

    def close(self) -> None:
        self.unfreeze()
        if self._thresholds is not None:
            gc.set_threshold(*self._thresholds)
            self._thresholds = None
