"""Implements loop, train and sweep, and the runs that they return.

The *client* is the user's machine. It goes through all steps before the job starts, without computing them, and the
*runner* on the mesh then computes them. The packages _capture, _traces and _checkpoint define the terms for recordings
and snapshots, for traces and audits, and for the journal. This package adds these:

- A *run* is one call of loop or train. It is one job, unless it is *streamed*: then it is a chain of jobs, its *parts*.
- A *sample* is a step as the job has it: its batch, its scalars and the number of its graph. The runner prints one
  *line* of metrics for each sample.
- A *phase* says what a step is for: training, an update of the weights, validation, or the work between two epochs.
- A *variant* is one of the job's graphs, such as the training step at one shape.
- A *trial* is a call of the user's code that is undone afterwards, for an audit or a probe.
- The *settings* are the optimizers' parameter groups and the schedulers. A *proxy* is a small copy of an optimizer.
- A *rank* is one device of a data-parallel run, and a *group* has one batch for each rank. A *preview* records a rank's
  step and undoes it, because the user's objects must change only once for the whole group.
- A run that resumes a finished one is a *further stage*, and the earlier runs are its *predecessors*.
- A *random stream* is the number that, with the run's seed, selects a sample's random numbers.

The modules are:

- loop.py, train.py and sweep.py take the arguments. start.py and resume.py find the state that a run starts from.
- epochs.py draws the batches, and steps.py replays a trace for each or records one. data_parallel.py groups them.
- calls.py records a call, step_traces.py defines its trace, and variants.py finds its graph.
- optimizers.py steps the optimizers and the schedulers on the client, also when the user's code is skipped.
- preparation.py and job_files.py write a job. submission.py submits it, and stream.py a chain of them.
- run.py follows the job, and loads its checkpoints.
"""
