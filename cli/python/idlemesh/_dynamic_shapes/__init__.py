"""Lets batches of many lengths share one recording and one graph.

Dynamic padding gives a run hundreds of shapes, and a job has room for only a few hundred graphs. Dynamo would trace
with symbolic sizes. This package records at concrete sizes, and fits polynomials to the integers of a few recordings.

- A *length* is a size of the batch that varies, and a *point* gives each length a value.
- An `Example` is a recording at concrete sizes. A *template* is a nested structure, such as a recording's calls, in
  which formulas have replaced the numbers that differ between examples.
- A `Pattern` is a recording's calls with formulas of the lengths in place of sizes. It lets steps share a graph.
- A `DynamicRecording` is a pattern with shape guards, which say at which points the user's code would follow it. It
  lets steps share a trace, and so skip that code.
- A `Specialization` is a dynamic recording at one point.
- A *probe* is a call at lengths that no batch need have. It tests a pattern, and is undone afterwards.
"""
