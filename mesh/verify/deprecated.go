package verify

// Rate returns the fraction of a provider's auditable tasks to audit, in ppm, given how many were audited so far.
//
// Deprecated: Use [CheckRate] with a price and a collateral of zero.
func Rate(audited uint32) uint32 { return CheckRate(audited, 0, 0) }
