"""Runs the user's Python without computing, and records its ATen calls and its changes to objects."""
