package verifier

import "idlemesh/ledger/record"

// MayCheck reports whether a provider is trusted to check others, which it is until it gives a wrong answer.
func (v *Service) MayCheck(provider record.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.distrusted[provider] <= v.env.Now()
}

func (v *Service) isOnProbation(provider record.NodeID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.passedLocked(provider) < record.ProbationChecks
}

// passedLocked returns how many checks a provider has passed since its last wrong result. In a team, a provider starts
// as if it had finished probation, so it is put on probation only by a wrong result.
func (v *Service) passedLocked(provider record.NodeID) uint32 {
	passed, known := v.passed[provider]
	if !known && v.env.IsTeam() {
		return record.ProbationChecks
	}
	return passed
}
