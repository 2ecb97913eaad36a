"""Defines the state of a training run, and moves it between the mesh, files and the user's objects.

A run changes tensors on the mesh, and Python values such as counters and learning rates on the client. Another process
must be able to load both, at whichever step the run has ended. The client therefore logs the Python side effects of
every step while it prepares the job, and the job carries that log as one more variable. The log is called the
*journal*. A `Checkpoint` is the tensors after some step, together with the journal replayed up to that step.

A *sample* is one step of a job, and a *line* has its metrics. A run may continue earlier runs, its *predecessors*, and
may consist of several jobs. A *variable* is a tensor that the job stores, and an *original* is a tensor that the user's
objects had before the run. A *path* leads from the user's objects to a value, and a *leaf* describes that value; see
_capture/snapshot.py. *Format 1* is the journal of an earlier release, which can still be loaded.

- journal.py writes the journal, and checkpoint.py reads it.
- keep.py selects the checkpoints that the mesh retains.
- download.py gets a checkpoint from a job, and archive.py from a file. legacy.py loads runs without a journal.
- load.py writes a checkpoint to the user's objects, and origins.py remembers which one it was.
- edits.py finds what the user has changed since then, so that a resumed run keeps those changes.
- generators.py saves the client's random generators, on which the order of the data depends.
"""
