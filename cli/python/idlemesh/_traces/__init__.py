"""Decides when loop and map may skip the user's Python, and checks that decision afterwards.

Recording a step of a large model takes longer than computing it on a GPU, and most steps of a run do the same. The
package therefore reuses what it has recorded, as TorchDynamo does, and with Dynamo's terms:

- A *frame* is what a call starts from: the function, the batch and the objects that the function can reach.
- A *trace* is what a recorded call has done. It has guards, a graph and side effects.
- The *guards* are the conditions on a frame under which the call does the same again.
- The *graph* is the call's tensor operations, which run on the mesh.
- The *side effects* are its changes to Python objects, which are replayed on the client.

Dynamo reads bytecode, and so knows every value that a function uses. This package runs the function instead, and cannot
see into files, the clock or the variables of libraries. Two rules make up for that. A trace is reused only once a
second recording has *confirmed* it. A trace that has been reused is *audited*: its call is recorded once more, and a
difference refuses the job before it is submitted. Whenever the cache is in doubt, the caller records the call.

A call is *pure* if its graph and its side effects are all that it does. The *outcome* of a call identifies the values
that Python has read from the batch's tensors, such as the condition of a branch. To *retrace* a call is to record it
again for an audit. The package _capture defines recordings and snapshots, and _dynamic_shapes defines the dynamic
recordings that let one trace serve many lengths.

A script under `python -m idlemesh` skips no Python, so it needs neither guards nor audits.
"""
