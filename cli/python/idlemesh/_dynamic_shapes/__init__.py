"""Lets batches of many lengths share one recording and one graph."""
