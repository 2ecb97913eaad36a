package wire

import (
	"io"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

func TestOpenRows(t *testing.T) {
	key, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	sign := func(e record.Entry) record.Raw {
		s, err := record.Sign(key, e)
		if err != nil {
			t.Fatal(err)
		}
		return s.Raw()
	}
	good := sign(record.Entry{V: 1, Kind: record.TypeDeposit, Deposit: &record.Deposit{Amount: 7}})
	forged := slices.Clone(good)
	forged[len(forged)-9] ^= 1
	const rows, at = 2*verifyBatchSize + 3, verifyBatchSize + 5
	for name, c := range map[string]struct {
		entry record.Raw
		err   error
		want  int
	}{
		"whole":         {good, nil, rows},
		"forged":        {forged, nil, at},
		"no body":       {sign(record.Entry{V: 1, Kind: record.TypeDeposit}), nil, at},
		"another kind":  {sign(record.Entry{V: 1, Kind: record.TypeCut, Cut: &record.Cut{}}), nil, at},
		"broken stream": {nil, io.ErrUnexpectedEOF, at},
	} {
		for _, follow := range []bool{false, true} {
			sent, got, failures := 0, 0, 0
			answer := func(yield func(Row, error) bool) {
				for more := true; more && sent < rows; sent++ {
					if sent == at {
						more = yield(Row{Index: at, Entry: c.entry}, c.err)
					} else {
						more = yield(Row{Index: uint64(sent), Entry: good}, nil)
					}
				}
			}
			for e, err := range OpenRows(QueryRequest{Kind: record.TypeDeposit, Follow: follow}, answer) {
				if err != nil {
					failures++
					continue
				}
				if e.Index != uint64(got) || e.By() != key.ID() || e.Value.Deposit.Amount != 7 ||
					follow && sent != got {
					t.Fatalf("%s: row %d came as %+v when %d were sent", name, got, e, sent)
				}
				got++
			}
			if got != c.want || failures != min(rows-c.want, 1) {
				t.Errorf("%s, follow %v: %d rows and %d errors, want %d rows", name, follow, got, failures, c.want)
			}
		}
	}
}
