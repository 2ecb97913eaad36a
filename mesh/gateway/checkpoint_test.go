package gateway

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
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
		err = g.log.sync(c.t.Context())
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return g, covered, out.String()
}

func stateOf(g *Gateway) map[string]any {
	jobs := map[record.Ref]any{}
	for _, ref := range g.jobs.openJobs() {
		j := g.jobs.get(ref)
		jobs[ref] = []any{j.info(), j.logged, j.body, len(j.feed.events)}
	}
	next, _ := g.log.position()
	return map[string]any{"position": next, "jobs": jobs, "leases": len(g.jobs.leases), "bodies": g.storage.bodies,
		"grants": g.storage.readers, "quotas": g.storage.quotas, "history": g.market.runHistory,
		"claims":      g.claims.count,
		"reputations": maps.Collect(g.market.book.Reputations()), "lease time": g.market.leaseTime, "level": g.level()}
}

// A start from a checkpoint must reach the state of a full replay, wherever the checkpoint was taken.
func TestCheckpointEqualsReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		time.Sleep(time.Second)
		(&fakeProvider{ask: 1000, hook: func(rpc string, _ int64) error {
			if rpc == "start" {
				time.Sleep(3 * time.Second)
			}
			return nil
		}}).open(c)
		c.append(record.Entry{
			Kind: record.TypeUpgrade, Idem: record.Ref{2}, Upgrade: &record.Upgrade{Level: record.LevelFailover},
		})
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
		if len(replayed.jobs.leases) == 0 || len(replayed.storage.readers) == 0 || replayed.market.leaseTime == 0 {
			t.Fatalf("the log needs running and finished jobs: %d leases, %d grants, lease time %d",
				len(replayed.jobs.leases), len(replayed.storage.readers), replayed.market.leaseTime)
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
		if next, _ := g.log.position(); covered != 0 || next != good.next || !strings.Contains(log, "whole ledger") {
			t.Errorf("%s: it covered %d entries, the gateway read %d and logged %q", name, covered, next, log)
		}
	}
}

func FuzzCheckpoint(f *testing.F) {
	seed := checkpoint{next: 1, jobs: []record.Ref{{1}},
		grants: make([]byte, grantRow), quotas: make([]byte, 88)}.encode()
	f.Add(seed[:len(seed)-crc32.Size])
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeCheckpoint(binary.BigEndian.AppendUint32(bytes.Clone(b), crc32.Checksum(b, castagnoli)))
		if err != nil {
			return
		}
		s := newStorage()
		s.unpack(c.bodies, c.grants, c.quotas)
		newClaimTable().unpack(c.claims)
		newExchange(Config{Now: time.Now}).unpack(c.reputations, c.runHistory, c.next)
		if len(s.readers) > len(b) {
			t.Errorf("%d bytes held %d grants", len(b), len(s.readers))
		}
	})
}

// BenchmarkCheckpoint measures the tables of a million entries, all of them from retained jobs with two standbys.
func BenchmarkCheckpoint(b *testing.B) {
	s := newStorage()
	for i := range uint64(1_000_000) { // A job has three entries, and also three blobs of its own.
		blob := record.Blob{Ref: sha256.Sum256(binary.BigEndian.AppendUint64(nil, i)), Size: 1}
		for reader := range byte(3) {
			s.grant(record.NodeID{reader}, 1, blob)
		}
		if s.count(record.NodeID{}, 1, blob); i%3 == 0 {
			s.bodies[halfHash(blob.Ref[:])] = halfHash{}
		}
	}
	c, path := checkpoint{next: 1}, filepath.Join(b.TempDir(), checkpointFile)
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			c.bodies, c.grants, c.quotas = s.pack()
			if err := writeStateFile(path, c.encode()); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			c, err := readCheckpoint(path)
			if err != nil {
				b.Fatal(err)
			}
			newStorage().unpack(c.bodies, c.grants, c.quotas)
		}
	})
}
