//go:build slow

package account_test

import (
	"fmt"

	"idlemesh/ledger/record"
)

// attest posts a benchmark, which is sometimes signed by a different key.
func (s *simulation) attest() (bool, error) {
	by := s.key()
	of := by
	if s.n(4) == 0 {
		of = s.key()
	}
	b := sign(simKeys[of], record.Bench{FLOPS: 1, Bandwidth: 1, At: record.Millis(s.now)})
	ref := fmt.Sprint("b", by, " ", s.now/int64(day))
	want := s.use(ref, s.acts(by) && of == by && !s.used[ref] && !s.banned(s.acct(by)))
	return s.post(by, want, record.Entry{Kind: record.TypeAttest, Attest: &b})
}
