package node_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger"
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
