"""Decides when loop and map may skip the user's Python, and checks that decision afterwards.

Recording a step of a large model takes longer than computing it on a GPU, and most steps of a run do the same. The
package therefore reuses what it has recorded, as TorchDynamo does, and with Dynamo's terms:

- A *frame* is what a call starts from: the function, the batch and the objects that the function can reach.
- A *trace* is what a recorded call has done. It has guards, a graph and side effects.
- The *guards* are the conditions on a frame under which the call does the same again.
- The *graph* is the call's tensor operations, which run on the mesh.
- The *side effects* are its changes to Python objects, which are replayed on the client.

Dynamo reads bytecode, and so knows every value that a function uses. This package runs the function instead, and
cannot see into files, the clock or the variables of libraries. Two rules make up for that. A trace is reused only once
a second recording has *confirmed* it. A trace that has been reused is *audited*: its call is recorded once more, and a
difference refuses the job before it is submitted. Whenever the cache is in doubt, the caller records the call.

A script under `python -m idlemesh` skips no Python, so it needs neither guards nor audits.
"""
