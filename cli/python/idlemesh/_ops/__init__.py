"""Describes ATen's operators, and defines those that the package records in place of several.

The *runner* is the program that computes a model on the mesh. It has some of ATen's operators, and fused ones of its
own in the namespace idlemesh, such as attention. Their Python implementations serve only to run a graph on the client.
"""
