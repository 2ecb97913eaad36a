package auction

// Deprecated: Use [Retention].
const Kept = Retention

// Deprecated: Use [Exclusion].
type Out = Exclusion
