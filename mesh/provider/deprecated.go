package provider

// Deprecated: Use [GPUSensor].
type Card = GPUSensor
