package localnode

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

func TestOnlyKeeperStartsNoSecondLedger(t *testing.T) {
	for name, tc := range map[string]struct {
		keepers                    int
		age                        time.Duration
		hasRun, hasLedger, refuses bool
	}{
		"the first start":            {keepers: 1, age: time.Hour},
		"a restart":                  {keepers: 1, age: firstStartWithin, hasRun: true, hasLedger: true},
		"a home of an older release": {keepers: 1, age: firstStartWithin, hasLedger: true},
		"a lost ledger":              {keepers: 1, age: time.Hour, hasRun: true, refuses: true},
		"a lost home":                {keepers: 1, age: firstStartWithin, refuses: true},
		"one keeper of three":        {keepers: 3, age: firstStartWithin, hasRun: true},
	} {
		home, now := t.TempDir(), time.Now()
		key, errKey := identity.New()
		m, err := record.Sign(key, record.Mesh{
			Keepers: make([]record.Member, tc.keepers), Created: record.At(now.Add(-tc.age)),
		})
		if tc.hasRun {
			err = errors.Join(err, NoteLedgerKept(home, m))
		}
		if tc.hasLedger {
			err = errors.Join(err, os.MkdirAll(filepath.Join(NodeBase(home), "ledger", "store"), 0o700))
		}
		if err = errors.Join(errKey, err); err != nil {
			t.Fatal(err)
		}
		if err := CheckLedgerNotLost(home, m, now); (err != nil) != tc.refuses {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
