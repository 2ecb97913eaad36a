"""Implements loop, train and sweep, and the runs that they return."""
