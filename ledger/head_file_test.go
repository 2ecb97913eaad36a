package ledger

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
)

// newMemHeadFile opens an empty head file on an in-memory file system.
func newMemHeadFile(t testing.TB) (*vfs.MemFS, *headFile) {
	t.Helper()
	fs := vfs.NewMem()
	if err := fs.MkdirAll("d", 0o700); err != nil {
		t.Fatal(err)
	}
	k, err := openHeadFile(fs, "d", -1, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := k.close(); err != nil {
			t.Error(err)
		}
	})
	return fs, k
}

// TestHeadFileFallsBackToOlderSlot corrupts the newest slot and checks that the previous head is read instead.
func TestHeadFileFallsBackToOlderSlot(t *testing.T) {
	fs, k := newMemHeadFile(t)
	if _, slot, err := readHeadFile(fs, "d"); slot != -1 || err != nil {
		t.Errorf("fresh: slot %d, %v", slot, err)
	}
	for size := range uint64(5) {
		batch := []record.Raw{bytes.Repeat([]byte{byte(size)}, int(size)*40_000)}
		if err := errors.Join(k.write(savedHead{Size: size, Batch: batch}), k.sync()); err != nil {
			t.Fatal(err)
		}
		saved, slot, err := readHeadFile(fs, "d")
		if err != nil || saved.Size != size || slot != int(size%2) || !bytes.Equal(saved.Batch[0], batch[0]) {
			t.Errorf("after size %d: size %d in slot %d, %v", size, saved.Size, slot, err)
		}
	}
	for at := range int64(slotHeaderSize + 40) {
		f := k.files[0] // Slot 0 holds the newest head, of size 4.
		was := make([]byte, 1)
		if _, err := f.ReadAt(was, at); err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteAt([]byte{was[0] ^ 4}, at); err != nil {
			t.Fatal(err)
		}
		if saved, slot, err := readHeadFile(fs, "d"); err != nil || saved.Size != 3 || slot != 1 {
			t.Errorf("byte %d flipped: size %d in slot %d, %v", at, saved.Size, slot, err)
		}
		if _, err := f.WriteAt(was, at); err != nil {
			t.Fatal(err)
		}
	}
}

// TestHeadFileDelayedSync writes heads faster than they are synced. Each must be readable at once, and the durable
// slot must not be overwritten until the other one is synced.
func TestHeadFileDelayedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, k := newMemHeadFile(t)
		for size := range uint64(40) {
			if err := k.write(savedHead{Size: size}); err != nil {
				t.Fatal(err)
			}
			saved, slot, err := readHeadFile(fs, "d")
			if err != nil || saved.Size != size || slot != int(size/10%2) {
				t.Errorf("after size %d: size %d in slot %d, %v", size, saved.Size, slot, err)
			}
			if size%10 == 9 {
				time.Sleep(headSyncDelay)
				synctest.Wait()
			}
		}
	})
}

func FuzzKept(f *testing.F) {
	fs, k := newMemHeadFile(f)
	if err := k.write(savedHead{Size: 3, Before: 2, Batch: []record.Raw{{1, 2, 3}}}); err != nil {
		f.Fatal(err)
	}
	b, err := readFile(fs, slotName(fs, "d", 0))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[:200])
	f.Fuzz(func(t *testing.T, b []byte) {
		h, ok := parseSlot(b)
		if !ok {
			return
		}
		again, err := record.Encode(h)
		if err != nil || !bytes.Contains(b, again) {
			t.Errorf("read %+v, which is not in the file: %v", h, err)
		}
	})
}
