package author

// Deprecated: Use [Position].
type Place = Position
