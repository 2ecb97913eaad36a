package gpu

// Deprecated: Use [ErrReadOnly].
var ErrFixed = ErrReadOnly
