"""Describes ATen's operators, and defines those that the package records in place of several."""
