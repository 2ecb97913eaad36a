package wire

// Deprecated: Use [MembershipChange].
type Seating = MembershipChange

// Deprecated: Use [RPC].
type Verb[Q any, R any] = RPC[Q, R]
