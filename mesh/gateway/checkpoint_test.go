package gateway

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/packed"
	"idlemesh/mesh/gateway/internal/storage"
)

// startedFrom returns a gateway that has read the mesh's log, starting from the given checkpoint file.
func (c *testMesh) startedFrom(file []byte) (g *Gateway, covered uint64, log string) {
	c.t.Helper()
	cfg, out := c.gateway.cfg, new(bytes.Buffer)
	cfg.Dir, cfg.Log = c.t.TempDir(), slog.New(slog.NewTextHandler(out, nil))
	g, err := New(cfg)
	if err == nil && file != nil {
		err = os.WriteFile(filepath.Join(cfg.Dir, checkpointFile), file, 0o600)
	}
	if err == nil {
		covered, err = g.restore(c.t.Context())
	}
	if err == nil {
		err = g.env.Ledger.Sync(c.t.Context())
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return g, covered, out.String()
}

// rows returns the set of a table's rows, which have a fixed size.
func rows(t packed.Table, size int) map[string]bool {
	set := map[string]bool{}
	for row := range slices.Chunk(t, size) {
		set[string(row)] = true
	}
	return set
}

// groupedRows is like rows for a table of groups. Each has an ID, the given number of other integers, and a count of
// rows. The set holds each row together with its group's ID.
func groupedRows(t packed.Table, integers, size int) map[string]bool {
	set := map[string]bool{}
	for len(t) > 0 {
		id := t.ID()
		t = t[8*integers:]
		for range t.Uint() {
			set[string(id[:])+string(t[:size])], t = true, t[size:]
		}
	}
	return set
}

// tablesOf joins the chunks of a gateway's storage tables.
func tablesOf(g *Gateway) (all storage.Tables) {
	for chunk := range g.storage.Pack() {
		for i, s := range chunkSections(&all) {
			*s = append(*s, *chunkSections(&chunk)[i]...)
		}
	}
	return all
}

func (c checkpoint) encode() []byte {
	var b bytes.Buffer
	_ = c.write(&b) // A buffer cannot fail.
	return b.Bytes()
}

func stateOf(g *Gateway) map[string]any {
	jobs := map[record.Ref]any{}
	for _, ref := range g.jobs.openJobs() {
		j := g.jobs.get(ref)
		jobs[ref] = []any{j.info(), j.state, j.logged, j.body, len(j.feed.events)}
	}
	s := tablesOf(g)
	f, _ := g.fleet.Pack()
	var leases packed.Table
	for chunk := range f.Leases {
		leases = append(leases, chunk...)
	}
	return map[string]any{"position": g.env.Ledger.Next(), "jobs": jobs, "leases": len(g.jobs.leases),
		"bodies": rows(s.Bodies, 32), "grants": rows(s.Grants, 72), "quotas": groupedRows(s.Quotas, 0, 48),
		"claims": groupedRows(s.Claims, 1, 32), "reputations": rows(f.Reputations, 64),
		"history": rows(f.RunHistory[8:], 80), "lease time": f.RunHistory.Uint(), "level": g.env.Level(),
		"badges' leases": rows(leases, 29)}
}

// A start from a checkpoint must reach the state of a full replay, wherever the checkpoint was taken.
func TestCheckpointEqualsReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMeshAt(t, record.OldestLevel-1)
		c.append(record.Entry{
			Kind: record.TypeUpgrade, Idem: record.Ref{2}, Upgrade: &record.Upgrade{Level: record.OldestLevel},
		})
		time.Sleep(time.Second)
		(&fakeProvider{ask: 1000, hook: func(rpc string, _ int64) error {
			if rpc == "start" {
				time.Sleep(3 * time.Second)
			}
			return nil
		}}).open(c)
		var files [][]byte
		for range 7 {
			if _, err := c.submit(c.request(0)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			g, _, _ := c.startedFrom(nil)
			saved, _ := g.takeCheckpoint()
			files = append(files, saved.encode())
		}
		replayed, _, _ := c.startedFrom(nil)
		want := stateOf(replayed)
		if want["leases"] == 0 || len(tablesOf(replayed).Grants) == 0 || want["lease time"] == uint64(0) {
			t.Fatalf("the log needs running and finished jobs, and grants: %+v", want)
		}
		for i, file := range files {
			g, covered, log := c.startedFrom(file)
			for what, got := range stateOf(g) {
				if covered == 0 || !reflect.DeepEqual(got, want[what]) {
					t.Errorf("checkpoint %d of %d entries: %s = %+v, want %+v; %s",
						i, covered, what, got, want[what], log)
				}
			}
		}
	})
}

func TestUnusableCheckpointIsIgnored(t *testing.T) {
	c := newTestMesh(t)
	g, _, _ := c.startedFrom(nil)
	good, _ := g.takeCheckpoint()
	longer, other, flipped := good, good, good.encode()
	longer.next += 5
	other.last[0]++
	flipped[len(checkpointMagic)+3] ^= 1
	for name, file := range map[string][]byte{
		"a longer log": longer.encode(), "another log": other.encode(), "a flipped bit": flipped, "empty": {},
	} {
		g, covered, log := c.startedFrom(file)
		if next := g.env.Ledger.Next(); covered != 0 || next != good.next || !strings.Contains(log, "whole ledger") {
			t.Errorf("%s: it covered %d entries, the gateway read %d and logged %q", name, covered, next, log)
		}
	}
}

// Tables that outgrow their caches and a chunk of the file come back unchanged.
func TestLargeTablesSurviveCheckpoint(t *testing.T) {
	c := newTestMesh(t)
	g, _, _ := c.startedFrom(nil)
	for i := range uint64(10_000) {
		ref := sha256.Sum256(binary.BigEndian.AppendUint64(nil, i))
		g.storage.Grant(record.NodeID{1}, g.env.Now()+env.Day, record.Blob{Ref: ref})
	}
	saved, _ := g.takeCheckpoint()
	restored, _, _ := c.startedFrom(saved.encode())
	defer g.storage.Close()
	defer restored.storage.Close()
	got, want := rows(tablesOf(restored).Grants, 72), rows(tablesOf(g).Grants, 72)
	if len(want) < 10_000 || !reflect.DeepEqual(got, want) {
		t.Errorf("%d grants were restored, want %d", len(got), len(want))
	}
}

func FuzzCheckpoint(f *testing.F) {
	key := newKey(f)
	cfg := Config{Key: key, Open: opener(nil), Log: slog.New(slog.DiscardHandler)}
	empty, err := New(cfg)
	if err != nil {
		f.Fatal(err)
	}
	seed, _ := empty.takeCheckpoint()
	seed.next, seed.jobs = 1, []record.Ref{{1}}
	seed.storage = slices.Values([]storage.Tables{{Grants: make([]byte, 72), Quotas: make([]byte, 88)}})
	file := seed.encode()
	f.Add(file[:len(file)-crc32.Size])
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeCheckpoint(binary.BigEndian.AppendUint32(bytes.Clone(b), crc32.Checksum(b, castagnoli)))
		if err != nil {
			return
		}
		g, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		g.storage.Unpack(c.storage)
		if err := g.fleet.Unpack(c.fleet, c.next, func() {}); err != nil {
			c.fleet.Badges = seed.fleet.Badges // Valid badges let the other tables be read.
			if err := g.fleet.Unpack(c.fleet, c.next, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		if grants := len(tablesOf(g).Grants) / 72; grants > len(b) {
			t.Errorf("%d bytes held %d grants", len(b), grants)
		}
	})
}

// BenchmarkCheckpoint measures the tables of a million entries, all of them from retained jobs with two standbys.
func BenchmarkCheckpoint(b *testing.B) {
	var tables storage.Tables
	const entries = 1_000_000
	tables.Quotas.PutID(record.NodeID{})
	tables.Quotas.PutUint(entries)
	for i := range uint64(entries) { // A job has three entries, and also three blobs of its own.
		blob := sha256.Sum256(binary.BigEndian.AppendUint64(nil, i))
		for reader := range byte(3) {
			tables.Grants.PutID(record.NodeID{reader})
			tables.Grants.PutID(blob)
			tables.Grants.PutUint(1)
		}
		tables.Quotas.PutID(blob)
		tables.Quotas.PutUint(1)
		tables.Quotas.PutUint(1)
		if i%3 == 0 {
			tables.Bodies.PutID(blob)
		}
	}
	cfg := Config{Key: newKey(b), Open: opener(nil), Dir: b.TempDir()}
	unpack := func(b *testing.B, chunks iter.Seq[storage.Tables]) *Gateway {
		g, err := New(cfg)
		if err != nil {
			b.Fatal(err)
		}
		g.storage.Unpack(chunks)
		return g
	}
	g := unpack(b, slices.Values([]storage.Tables{tables}))
	defer g.storage.Close()
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			c, _ := g.takeCheckpoint()
			c.next = 1
			if err := g.saveCheckpoint(c); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			c, err := readCheckpoint(g.env.Path(checkpointFile))
			if err != nil {
				b.Fatal(err)
			}
			unpack(b, c.storage).storage.Close()
		}
	})
}
