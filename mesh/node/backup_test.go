package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestScheduledBackupsKeepTheNewestEight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, dir := meshtest.New(t), filepath.Join(t.TempDir(), "backups")
		m.Gate.Stop()
		m.Gate.Config.Ledger.FS, m.Gate.Config.Backups, m.Gate.Config.BackupEvery = nil, dir, time.Minute
		m.Gate.Start()
		m.FundedClient()
		time.Sleep(10*time.Minute + 30*time.Second)
		names := func() (all []string) { return orFatal(filepath.Glob(filepath.Join(dir, "*")))(t) }
		before := names()
		if len(before) != 8 {
			t.Fatalf("backups: %v, want eight", before)
		}
		l := orFatal(ledger.OpenReadOnly(before[7], m.File, ledger.Config{}))(t)
		orFatal(l.Prove(0))(t)
		must(t, l.Close())

		m.Gate.Stop() // A restart does not take an early backup.
		m.Gate.Start()
		time.Sleep(10 * time.Second)
		if names()[7] != before[7] {
			t.Errorf("backups after a restart: %v", names())
		}

		must(t, os.Rename(dir, dir+".away"))
		must(t, os.WriteFile(dir, nil, 0o600))
		time.Sleep(2 * time.Minute)
		if len(m.Gate.Problems()) != 1 || m.Gate.Problems()[0].Kind != wire.ProblemBackup {
			t.Errorf("problems: %v, want a failed backup", m.Gate.Problems())
		}
		must(t, os.Remove(dir))
		time.Sleep(2 * time.Minute)
		if len(m.Gate.Problems()) > 0 || len(names()) == 0 {
			t.Errorf("problems %v with the backups %v", m.Gate.Problems(), names())
		}
	})
}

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
