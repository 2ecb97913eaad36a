"""Submits and follows jobs through meshctl. It needs no PyTorch."""
