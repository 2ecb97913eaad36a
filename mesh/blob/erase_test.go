package blob_test

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"idlemesh/mesh/blob"
)

func TestEraseLeavesNoBytesOnDisk(t *testing.T) {
	dir := t.TempDir()
	s, err := blob.Open(dir, nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	small, large, kept := content(1000, 1), content(2<<20, 2), content(1000, 3)
	var puts sync.WaitGroup
	for range 8 { // Concurrent puts of a small blob write several records.
		puts.Go(func() {
			if _, err := s.PutAll(1<<50, small); err != nil {
				t.Error(err)
			}
		})
	}
	puts.Wait()
	largeRef, keptRef := put(t, s, large), put(t, s, kept)
	if n, err := s.Erase(blob.Sum(small), largeRef); err != nil || n != int64(len(small)+len(large)) {
		t.Fatalf("Erase = %d, %v", n, err)
	}
	expired := content(1000, 4)
	if _, err := s.PutAll(1, expired); err != nil || s.Sweep(2) != nil {
		t.Fatal("cannot store and expire a blob")
	}
	s.Close()
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if b, _ := os.ReadFile(path); bytes.Contains(b, small) || bytes.Contains(b, large) ||
			bytes.Contains(b, expired) {
			t.Errorf("%s holds an erased or expired blob", path)
		}
		return err
	})
	if err == nil {
		s, err = blob.Open(dir, nil, blob.Config{})
	}
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	wantBlob(t, s, keptRef, kept)
	if s.Has(blob.Sum(small)) || s.Has(largeRef) {
		t.Error("an erased blob is back after a restart")
	}
}
