package taskspec

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/sandbox"
)

func newTestFiles(t *testing.T) *Files {
	t.Helper()
	blobs, err := blob.Open(t.TempDir(), nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { blobs.Close() })
	return NewFiles(blobs)
}

// TestOpenBlobsAreBounded checks the limit on open blobs by reading chunks from more blobs than that limit.
func TestOpenBlobsAreBounded(t *testing.T) {
	r := newTestFiles(t)
	var names []string
	for i := range 3 * maxOpened {
		ref, err := r.store.PutBytes(bytes.Repeat([]byte{byte(i)}, 40<<10))
		if err != nil {
			t.Fatal(err)
		}
		b := record.Blob{Ref: ref, Size: 40 << 10}
		if i%2 == 0 {
			b.Key = make([]byte, 32)
		}
		names = append(names, r.Register(b).Blob)
	}
	for off := int64(0); off < 40<<10; off += 8 << 10 {
		for i, name := range names {
			at, err := r.Open(name)
			if err != nil {
				t.Fatal(err)
			}
			var b [1]byte
			if _, err := at.ReadAt(b[:], off); err != nil {
				t.Fatal(err)
			}
			if i%2 == 1 && b[0] != byte(i) {
				t.Fatalf("blob %d at %d has %d", i, off, b[0])
			}
			if len(r.opened) > maxOpened {
				t.Fatalf("%d blobs are open, want at most %d", len(r.opened), maxOpened)
			}
		}
	}
	r.Close()
	if len(r.opened) != 0 {
		t.Error("Close left readers open")
	}
}

// An invalid directory listing is reported as ErrBody, so that the failure is blamed on the tenant and does not harm
// the node's reputation.
func TestInvalidDirectoryInput(t *testing.T) {
	pack := []sandbox.Input{{Blob: "x", Size: 100}}
	for name, tc := range map[string]struct {
		file record.TreeFile
		ok   bool
	}{
		"whole pack":               {record.TreeFile{Path: "a/b", Size: 100}, true},
		"empty file needs no pack": {record.TreeFile{Path: "a", Pack: 9}, true},
		"path traversal":           {record.TreeFile{Path: "../a", Size: 1}, false},
		"absolute":                 {record.TreeFile{Path: "/a", Size: 1}, false},
		"no name":                  {record.TreeFile{Size: 1}, false},
		"unknown pack":             {record.TreeFile{Path: "a", Pack: 1, Size: 1}, false},
		"maximum pack index":       {record.TreeFile{Path: "a", Pack: 1<<32 - 1, Size: 1}, false},
		"offset beyond the pack":   {record.TreeFile{Path: "a", Offset: 101, Size: 1}, false},
		"extends beyond the pack":  {record.TreeFile{Path: "a", Offset: 99, Size: 2}, false},
		"sum that overflows":       {record.TreeFile{Path: "a", Offset: 50, Size: 1<<64 - 10}, false},
	} {
		if _, err := locate(tc.file, pack); (err == nil) != tc.ok || err != nil && !errors.Is(err, ErrBody) {
			t.Errorf("%s: %v", name, err)
		}
	}
	r := newTestFiles(t)
	ref, err := r.store.PutBytes([]byte("no tree"))
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string]record.Blob{
		"no CBOR":   {Ref: ref, Size: 7},
		"too long":  {Ref: ref, Size: 1 << 40},
		"bad key":   {Ref: ref, Size: 7, Key: []byte("short")},
		"wrong key": {Ref: ref, Size: 7, Key: make([]byte, 32)},
	} {
		if err := r.expandDir(record.Input{Name: "x", Dir: true, Blob: b},
			map[string]sandbox.Input{}); !errors.Is(err, ErrBody) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
