"""Submits and follows jobs through meshctl. It needs no PyTorch.

A *quote* says what a job would cost, without running it. A *streamed run* is a training run that consists of a chain of
jobs, its *parts*. A *service* is a job that answers calls. It is *durable* if the mesh snapshots it, so that it
survives the loss of its provider.
"""
