"""Lowers recordings, joins them into one ONNX model, and compares that with eager PyTorch."""
