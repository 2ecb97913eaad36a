"""Turns ATen calls into a graph without side effects, of the operators that the runner has.

The *runner* is the program that computes a model on the mesh. A function is *lowered* by running it on fake tensors.
functional.py turns its views and its changes in place into pure nodes, and each operator that the runner lacks is
*decomposed* into those that it has. Rewrites then replace common subgraphs by the runner's fused operators. A `Spec` is
a node's shape and type. A node is *live* if a result depends on it, and its *readers* are the nodes that use it.
"""
