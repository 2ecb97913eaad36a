"""Implements loop, train and sweep, and the runs that they return.

The client goes through all steps before the job starts, without computing them. Each step becomes a *sample* of the
job: its batch, its scalars and the number of its graph. A *phase* says what a step is for, such as training or
validation. A *trial* is a call of the user's code that is undone afterwards, for an audit or a probe.

- loop.py, train.py and sweep.py take the arguments. start.py and resume.py find the state that a run starts from.
- epochs.py draws the batches, and steps.py replays a trace for each or records one. data_parallel.py groups them.
- calls.py records a call, step_traces.py defines its trace, and variants.py finds its graph.
- optimizers.py steps the optimizers and the schedulers on the client, also when the user's code is skipped.
- preparation.py and job_files.py write a job. submission.py submits it, and stream.py a chain of them.
- run.py follows the job, and loads its checkpoints.
"""
