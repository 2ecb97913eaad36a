"""Turns ATen calls into a graph without side effects, of the operators that the runner has."""
