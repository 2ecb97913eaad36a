package diskmap

import (
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// A wide value makes a test reach many pages with few rows.
type wide [31]uint64

func newMap(t *testing.T, path string) *Map[uint64, wide] {
	t.Helper()
	m := New[uint64, wide](path)
	t.Cleanup(m.Close)
	return m
}

func fill(m *Map[uint64, wide], from, to uint64) {
	for k := from; k < to; k++ {
		m.Set(k, wide{k})
	}
}

func TestAgreesWithGoMap(t *testing.T) {
	m, want := newMap(t, filepath.Join(t.TempDir(), "map")), map[uint64]wide{}
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range uint64(50_000) {
		k := rng.Uint64N(10_000)
		old, present := want[k]
		if got, ok := m.Get(k); got != old || ok != present {
			t.Fatalf("step %d: key %d has %d, %v; want %d, %v", i, k, got[0], ok, old[0], present)
		}
		if rng.IntN(4) == 0 {
			m.Delete(k)
			delete(want, k)
		} else {
			m.Set(k, wide{i})
			want[k] = wide{i}
		}
	}
	odd := func(_ uint64, v wide) bool { return v[0]%2 == 1 }
	m.DeleteFunc(odd)
	maps.DeleteFunc(want, odd)
	if !maps.Equal(maps.Collect(m.All()), want) || m.Len() != len(want) || m.Err() != nil {
		t.Errorf("%d rows, want %d: %v", m.Len(), len(want), m.Err())
	}
	if len(m.cache) > cachedPages || len(m.pages) < 4*cachedPages {
		t.Errorf("%d of %d pages are in memory", len(m.cache), len(m.pages))
	}
}

func TestScanYieldsEachKeyOnceWhilePagesSplit(t *testing.T) {
	m, seen, next := newMap(t, filepath.Join(t.TempDir(), "map")), map[uint64]int{}, uint64(2000)
	fill(m, 0, next)
	for k := range m.All() {
		seen[k]++
		if k < 2000 {
			fill(m, next, next+3)
			next += 3
		}
	}
	for k := range uint64(2000) {
		if seen[k] != 1 {
			t.Fatalf("key %d was yielded %d times", k, seen[k])
		}
	}
}

func TestRowsStayInMemoryWhileWritesFail(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "dir")
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	m := newMap(t, filepath.Join(dir, "map"))
	fill(m, 0, 5000)
	if len(m.cache) <= cachedPages {
		t.Fatal("pages were evicted without a file")
	}
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if rows := maps.Collect(m.All()); len(rows) != 5000 || len(m.cache) > cachedPages || m.Err() != nil {
		t.Errorf("%d rows, %d pages in memory: %v", len(rows), len(m.cache), m.Err())
	}
}

func TestReadErrorIsReported(t *testing.T) {
	m := newMap(t, filepath.Join(t.TempDir(), "map"))
	done := m.BulkLoad()
	fill(m, 0, 5000)
	done()
	if err := m.file.f.Close(); err != nil {
		t.Fatal(err)
	}
	if rows := maps.Collect(m.All()); len(rows) != m.Len() || m.Err() == nil {
		t.Errorf("%d rows, Len is %d: %v", len(rows), m.Len(), m.Err())
	}
}
