//go:build slow

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

// Slow: The resumed jobs sleep between their steps.
func TestStoredHomesContinueTheirJobsAndServices(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"home", "table-9", "calls"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := unpackSample(t, name)
			s.startHome(10 * time.Minute) // Nothing in a sample had expired by then.
			s.checkAnswers(storedHome)
		})
	}
}

// Slow: It starts a node.
func TestStoredFileThatNobodyHasDownloadedOutlastsItsRetention(t *testing.T) {
	t.Parallel()
	s := unpackSample(t, "table-9")
	s.startHome(2 * time.Duration(record.DefaultRetention) * time.Millisecond)
	download := txtar.Parse([]byte(s.ReadFile("answers.txtar"))).Files[0].Name
	s.Run(storedHome, strings.Fields(download)...)
	if got, want := s.ReadFile("out/digest"), s.ReadFile("digest"); got != want {
		t.Errorf("the file holds %q, want %q", got, want)
	}
}

// storedHome is the party of a sample's single-node home.
const storedHome = "home"

// startHome runs the node of a sample's home until the test ends. Its clock starts at a given age of the home.
func (s storedSample) startHome(age time.Duration) {
	home := s.Path(storedHome)
	m, err := localnode.ReadMesh(localnode.EmbeddedFile(home))
	s.Check(err)
	key, err := identity.Open(localnode.KeyFile(home))
	s.Check(err)
	lock, err := localnode.TakeNodeLock(localnode.EmbeddedBase(home))
	s.Check(err)

	offset := time.Until(m.Value.Created.Time().Add(age))
	config := localnode.EmbeddedConfig()
	config.Now = func() time.Time { return time.Now().Add(offset) }
	config.SingleNode = true
	config.Workers.Device = "cpu"
	running, err := localnode.User{Home: home, Key: key}.Start(s.Context(), lock, config, false)
	s.Check(err)
	s.Cleanup(func() { running.Stop() })
}

// runUntilJobsEnd runs a keeper and a gateway in a node's directory, until the ledger has closed all its jobs.
func (s storedSample) runUntilJobsEnd(dir string, m record.Signed[record.Mesh], key identity.Key) {
	const sinceCreation = 5 * time.Minute // Nothing in a sample had expired by then.
	offset := time.Until(m.Value.Created.Time().Add(sinceCreation))
	n, err := node.Open(key, m, node.Config{
		Dir: dir, Keeper: true, Gateway: true, Log: slog.New(slog.NewTextHandler(s.Output(), nil)),
		Now: func() time.Time { return time.Now().Add(offset) },
	})
	s.Check(err)
	ctx, stop := context.WithCancel(s.Context())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	defer func() {
		stop()
		s.Check(<-done)
	}()
	reader, err := identity.New()
	s.Check(err)
	c, err := client.Dial(ctx, reader, m, client.Config{Addrs: map[record.NodeID]string{n.ID(): n.Addr().String()}})
	s.Check(err)
	defer c.Close()
	s.Until("the end of the open jobs", func() bool {
		open := 0
		for e, err := range c.Entries(ctx, wire.QueryRequest{}) {
			s.Check(err)
			switch e := e.Value; {
			case e.Job != nil:
				open++
			case e.Close != nil, e.Settle != nil && e.Settle.Last:
				open--
			}
		}
		return open == 0
	})
}

// A backup has no job data, so the gateway ends the running and the waiting job, and pays nothing for them.
//
// Slow: The gateway waits half a minute for that data.
func TestKeeperRaisesARestoredLedgerAndEndsItsOpenWork(t *testing.T) {
	t.Parallel()
	var all sync.WaitGroup // The cases only wait, so -parallel should not limit them.
	defer all.Wait()
	for level := record.Level(1); level <= record.OldestLevel; level++ {
		name := fmt.Sprint("level-", level)
		all.Go(func() { t.Run(name, func(t *testing.T) { testRestoredLedger(unpackSample(t, name), level) }) })
	}
}

func testRestoredLedger(s storedSample, level record.Level) {
	m, err := localnode.ReadMesh(s.Path("mesh.cbor"))
	s.Check(err)
	key, err := identity.Open(s.Path("node.key"))
	s.Check(err)
	backup, want := "after", []record.Level(nil)
	if level.IsRetired() {
		backup, want = "before", []record.Level{record.OldestLevel}
	}
	dir := s.Path("node", "ledger")
	s.Check(os.CopyFS(dir, os.DirFS(s.Path(backup))))
	stored := s.verifiedRows(dir, m, key)
	s.runUntilJobsEnd(s.Path("node"), m, key)
	rows := s.verifiedRows(dir, m, key)
	if len(rows) <= len(stored) || !reflect.DeepEqual(rows[:len(stored)], stored) {
		s.Fatalf("the ledger of %d entries does not extend the %d stored ones", len(rows), len(stored))
	}
	var raised []record.Level
	for i, row := range rows[len(stored):] {
		e, err := record.OpenEntry(row.Entry)
		s.Check(err)
		if e.Value.Upgrade != nil {
			raised = append(raised, e.Value.Upgrade.Level)
		}
		if e.Value.Settle != nil || i == 0 && level.IsRetired() && e.Value.Upgrade == nil {
			s.Errorf("new entry %d is of the type %v", i, e.Value.Kind)
		}
	}
	if !slices.Equal(raised, want) {
		s.Errorf("the keeper has raised the mesh to the levels %v, want %v", raised, want)
	}
}
