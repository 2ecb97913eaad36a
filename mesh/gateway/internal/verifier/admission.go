package verifier

import "idlemesh/ledger/record"

// MayCheck reports whether a provider has passed its probation and is trusted to check others.
func (v *Service) MayCheck(provider record.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mayCheckLocked(provider)
}

func (v *Service) mayCheckLocked(provider record.NodeID) bool {
	return v.passed[provider] >= record.ProbationChecks && v.distrusted[provider] <= v.env.Now()
}
