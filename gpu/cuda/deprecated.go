package cuda

// Deprecated: Use [ErrNoGPU].
var ErrNoCard = ErrNoGPU
