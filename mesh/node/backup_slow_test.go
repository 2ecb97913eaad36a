//go:build slow

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// Slow: it simulates a whole mesh.
func TestRunningKeeperArchivesEntriesAndStillProvesThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, dir := meshtest.New(t), filepath.Join(t.TempDir(), "cold")
		m.Gate.Stop()
		m.Gate.Config.Ledger.FS, m.Gate.Config.Operator = nil, m.Tenant.ID()
		m.Gate.Start()
		c := m.FundedClient()
		for i := range 520 {
			orFatal(c.Deposit(t.Context(), c.ID(), 1, fmt.Sprint(i)))(t)
		}
		time.Sleep(time.Minute)
		var last wire.ArchiveReply
		q := wire.ArchiveRequest{Dir: dir, Before: record.At(time.Now())}
		for rep, err := range c.Archive(t.Context(), m.Gate.Key.ID(), q) {
			last = orFatal(rep, err)(t)
		}
		orFatal(c.Prove(t.Context(), 3))(t)
		if last.Done != 256 {
			t.Errorf("archived %d entries, want one bundle", last.Done)
		}
		must(t, os.Rename(dir, dir+".away"))
		time.Sleep(time.Minute)
		if len(m.Gate.Problems()) != 1 || m.Gate.Health() != nil {
			t.Errorf("problems without the archive: %v", m.Gate.Problems())
		}
		must(t, os.Rename(dir+".away", dir))
		m.Verify()
	})
}
