package localnode

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

func TestOnlyKeeperStartsNoSecondLedger(t *testing.T) {
	for name, tc := range map[string]struct {
		keepers                               int
		isCreator, hasRun, hasLedger, refuses bool
	}{
		"the first start":     {keepers: 1, isCreator: true},
		"a restart":           {keepers: 1, isCreator: true, hasRun: true, hasLedger: true},
		"a moved home":        {keepers: 1, hasLedger: true},
		"a lost ledger":       {keepers: 1, isCreator: true, hasRun: true, refuses: true},
		"a lost home":         {keepers: 1, refuses: true},
		"one keeper of three": {keepers: 3, hasRun: true},
	} {
		home, mesh := t.TempDir(), record.Mesh{Keepers: make([]record.Member, tc.keepers)}
		key, errKey := identity.New()
		m, err := record.Sign(key, mesh)
		if tc.isCreator {
			err = errors.Join(err, InitMesh(home, key, mesh, false))
		}
		if tc.hasRun {
			err = errors.Join(err, NoteLedgerKept(home))
		}
		if tc.hasLedger {
			err = errors.Join(err, os.MkdirAll(filepath.Join(NodeBase(home), "ledger", "store"), 0o700))
		}
		if err = errors.Join(errKey, err); err != nil {
			t.Fatal(err)
		}
		if err := CheckLedgerNotLost(home, m); (err != nil) != tc.refuses {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
