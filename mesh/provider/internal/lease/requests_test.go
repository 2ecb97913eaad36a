package lease

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/envtest"
)

func TestCheckedServiceDoesNotRunAgainUnderALeaseThatHasResponded(t *testing.T) {
	for features, want := range map[record.Features]bool{0: true, record.FeatureParts: false} {
		job := record.Job{Check: record.CheckSample, Needs: record.Needs{Features: features}}
		l := &Lease{Job: envtest.Signed(t, job)}
		if !l.MayRunAgain() {
			t.Errorf("with the features %v, a task without requests may not run again", features)
		}
		l.newRequest(0, []byte("request"), nil)
		if got := l.MayRunAgain(); got != want {
			t.Errorf("with the features %v, mayRunAgain = %v after a request", features, got)
		}
	}
}
