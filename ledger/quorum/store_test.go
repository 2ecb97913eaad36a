package quorum

import (
	"bytes"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

var quiet = slog.New(slog.DiscardHandler)

func storedLog(i uint64) *raft.Log {
	return &raft.Log{
		Index: i, Term: i / 7, Type: raft.LogCommand, Data: bytes.Repeat([]byte{byte(i)}, 200),
		Extensions: []byte{byte(i)},
	}
}

// TestStore checks truncation at both ends of the raft log and lookups of missing entries and keys.
func TestStore(t *testing.T) {
	s, err := openStore(vfs.NewMem(), "log", 1, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	edges := func(first, last uint64) {
		t.Helper()
		a, errA := s.FirstIndex()
		b, errB := s.LastIndex()
		if a != first || b != last || errA != nil || errB != nil {
			t.Errorf("first and last index are %d and %d, want %d and %d, %v, %v", a, b, first, last, errA, errB)
		}
	}
	edges(0, 0)
	for i := uint64(5); i < 15; i++ {
		if err := s.StoreLog(storedLog(i)); err != nil {
			t.Fatal(err)
		}
	}
	edges(5, 14)
	for _, r := range [][2]uint64{{1, 7}, {13, 20}} {
		if err := s.DeleteRange(r[0], r[1]); err != nil {
			t.Fatal(err)
		}
	}
	edges(8, 12)
	var l raft.Log
	if err := s.GetLog(7, &l); err != raft.ErrLogNotFound {
		t.Errorf("GetLog of a deleted entry: %v", err)
	}
	if err := s.StoreLog(&raft.Log{Index: 13, Type: raft.LogNoop}); err != nil {
		t.Fatal(err)
	}
	for at, want := range map[uint64]uint64{13: 12, 12: 12, 9: 9, 7: 0} {
		if got, err := s.lastCommand(at); got != want || err != nil {
			t.Errorf("last batch up to %d is %d, want %d, %v", at, got, want, err)
		}
	}
	if _, err := s.Get([]byte("none")); err == nil || err.Error() != "not found" {
		t.Errorf("Get of a missing key: %v", err)
	}
}

// A fillingFS reports no free space once it is full.
type fillingFS struct {
	vfs.FS
	full atomic.Bool
}

func (f *fillingFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if f.full.Load() {
		return vfs.DiskUsage{}, nil
	}
	return vfs.DiskUsage{AvailBytes: 1 << 30}, nil
}

func TestFullDiskStillReplacesADeletedSuffix(t *testing.T) {
	disk := &fillingFS{FS: vfs.NewMem()}
	s, err := openStore(disk, "log", 1<<20, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if err := s.StoreLogs([]*raft.Log{storedLog(1), storedLog(2), storedLog(3)}); err != nil {
		t.Fatal(err)
	}
	disk.full.Store(true)
	if err := errors.Join(s.DeleteRange(1, 1), s.StoreLog(storedLog(4))); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("after a compaction: %v", err)
	}
	if err := errors.Join(s.DeleteRange(3, 3), s.StoreLog(storedLog(3))); err != nil {
		t.Errorf("after a truncation: %v", err)
	}
	if err := s.StoreLog(storedLog(4)); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("the entry after that: %v", err)
	}
}

// TestCheckBatchTime checks which batch timestamps a follower accepts.
func TestCheckBatchTime(t *testing.T) {
	const now, s = record.Millis(1_800_000_000_000), record.Millis(1000)
	for name, tc := range map[string]struct {
		batch record.Millis
		fresh bool
		good  bool
	}{
		"current time":                      {now, true, true},
		"29 s ahead":                        {now + 29*s, true, true},
		"31 s ahead":                        {now + 31*s, true, false},
		"31 s ahead, from an earlier term":  {now + 31*s, false, false},
		"29 s behind":                       {now - 29*s, true, true},
		"31 s behind":                       {now - 31*s, true, false},
		"an hour old, from an earlier term": {now - 3600*s, false, true},
		"huge negative time":                {-1 << 62, true, false},
	} {
		if err := checkBatchTime(tc.batch, now, tc.fresh); (err == nil) != tc.good {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzDecodeLog(f *testing.F) {
	f.Add(encodeLog(storedLog(3)))
	f.Add(encodeLog(&raft.Log{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var l raft.Log
		if decodeLog(b, &l) == nil && !bytes.Equal(encodeLog(&l), b) {
			t.Errorf("%x does not re-encode to the same bytes", b)
		}
	})
}

// FuzzUnpack checks that a malicious snapshot stream cannot write files outside its directory.
func FuzzUnpack(f *testing.F) {
	for _, m := range []manifest{
		{}, {Files: []file{{"a", 2}, {"b", 1}}}, {Files: []file{{"../a", 1}}}, {Files: []file{{"a", 1 << 60}}},
	} {
		b, err := record.Encode(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(append([]byte{0, 0, 0, byte(len(b))}, append(b, "xyz"...)...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		mem := vfs.NewMem()
		if err := mem.MkdirAll("q", 0o700); err != nil {
			t.Fatal(err)
		}
		in := &snapshotReceiver{s: &snapshotStore{fs: mem, dir: "q"}}
		_ = in.unpack(bytes.NewReader(b)) // Errors are fine; the test only checks where files were written.
		names, err := mem.List("")
		if err != nil || len(names) != 1 || names[0] != "q" {
			t.Errorf("unpack wrote outside its directory: %v, %v", names, err)
		}
	})
}

// A fullFS reports almost no free disk space.
type fullFS struct{ vfs.FS }

func (fullFS) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{AvailBytes: 10}, nil }

// TestStoreFull checks that the store returns ErrFull instead of letting Pebble block on a full disk.
func TestStoreFull(t *testing.T) {
	mem := vfs.NewMem()
	s, err := openStore(mem, "log", 1, quiet)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
	if s, err = openStore(fullFS{mem}, "log", 100, quiet); err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if err := s.StoreLog(storedLog(1)); !errors.Is(err, ledger.ErrFull) {
		t.Errorf("StoreLog: %v", err)
	}
	if last, err := s.LastIndex(); last != 0 || err != nil {
		t.Errorf("the log ends at %d, %v", last, err)
	}
}

// TestCommandLen checks that a raft command stays within the entry and byte limits but always has at least one entry.
func TestCommandLen(t *testing.T) {
	for name, tc := range map[string]struct{ n, size, want int }{
		"few":            {3, 100, 3},
		"many":           {2000, 100, maxEntries},
		"large":          {200, 16 << 10, maxBytes / (16 << 10)},
		"one, too large": {2, 2 * maxBytes, 1},
	} {
		batch := make([]record.Raw, tc.n)
		for i := range batch {
			batch[i] = make(record.Raw, tc.size)
		}
		if got := commandLen(batch); got != tc.want {
			t.Errorf("%s: %d fit, want %d", name, got, tc.want)
		}
	}
}
