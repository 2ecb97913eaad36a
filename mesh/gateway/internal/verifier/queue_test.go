package verifier

import (
	"testing"

	"idlemesh/ledger/record"
)

func newCase(k kind, n int) *pendingCase {
	c := &pendingCase{kind: k}
	c.Receipt.Value.Lease = record.Ref{byte(n)}
	return c
}

// Audits that never end must leave every worker for checks free, and a lease can have a case of each kind.
func TestAuditsDoNotDelayChecks(t *testing.T) {
	q := newQueue()
	for n := range 20 {
		if !q.add(newCase(kindAudit, n)) || !q.add(newCase(kindCheck, n)) || q.add(newCase(kindCheck, n)) {
			t.Fatalf("lease %d was not queued exactly once for each kind", n)
		}
	}
	var taken [kinds][]*pendingCase
	for c := q.take(); c != nil; c = q.take() {
		taken[c.kind] = append(taken[c.kind], c)
	}
	checks, audits := taken[kindCheck], taken[kindAudit]
	if len(checks) != maxChecks || len(audits) != maxAudits {
		t.Fatalf("%d checks and %d audits are running", len(checks), len(audits))
	}
	if checks[0].key().lease != (record.Ref{19}) || audits[0].key().lease != (record.Ref{0}) {
		t.Error("the newest check and the oldest audit did not go first")
	}
	q.finish(audits[0])
	if c := q.take(); c == nil || c.key() != newCase(kindAudit, maxAudits).key() || q.take() != nil {
		t.Errorf("the end of an audit started %+v, want only the next audit", c)
	}
}

func TestCancelledCheckDoesNotRun(t *testing.T) {
	v := &Service{queue: newQueue()}
	c := newCase(kindCheck, 1)
	v.Check(c.Task)
	if len(v.Checking()) != 1 {
		t.Error("a checkpoint would not list the job")
	}
	v.Cancel(c.key().lease)
	if v.queue.take() != nil || len(v.Checking()) != 0 {
		t.Error("the check is still pending")
	}
}

func TestSamplingRate(t *testing.T) {
	const trusted = 100
	for name, tc := range map[string]struct {
		stake stake
		want  uint32
	}{
		"probation":           {stake{passed: record.ProbationChecks - 1}, 1e6},
		"an audit":            {stake{passed: record.ProbationChecks}, 20_000},
		"ample collateral":    {stake{passed: trusted, price: record.Credit, collateral: 1000 * record.Credit}, 20_000},
		"no collateral":       {stake{passed: trusted, price: record.Credit}, 1e6},
		"an inexact device":   {stake{passed: trusted, tolerant: true}, 200_000},
		"a new inexact one":   {stake{passed: record.ProbationChecks, tolerant: true}, 400_000},
		"a memory limitation": {stake{passed: trusted, constrained: true}, 1e6},
	} {
		if got := tc.stake.rate(); got != tc.want {
			t.Errorf("%s: %d ppm, want %d", name, got, tc.want)
		}
	}
}
