package blob_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

func putSizes(t testing.TB, s *blob.Store, sizes ...int) (blobs []record.Blob, total int64) {
	for i, size := range sizes {
		blobs = append(blobs, record.Blob{Ref: put(t, s, content(size, byte(i))), Size: uint64(size)})
		total += int64(size)
	}
	return blobs, total
}

func TestFetchAll(t *testing.T) {
	sizes := []int{100, 100_000, 3 << 20, 5000}
	for fault, streams := range map[string]int64{"none": 1, "older holder": 5, "wrong byte": 3, "broken streams": 3} {
		t.Run(fault, func(t *testing.T) {
			l := newLAN(t)
			holder, from := l.join(1, t.TempDir(), blob.Config{May: allow})
			s, _ := l.join(2, t.TempDir(), blob.Config{})
			blobs, total := putSizes(t, holder, sizes...)
			l.serve[from] = func(ctx context.Context, peer record.NodeID, c io.ReadWriteCloser) {
				switch first := l.opened.Load() == 1; {
				case first && fault == "older holder":
					const refused = 5
					frames := frame.Codec{MaxSize: 1 << 10}
					_, _ = c.Read(make([]byte, 1<<10))
					_ = frames.Write(c, nil, map[int]any{1: refused, 2: 0, 4: "unknown request type 8"})
					c.Close()
				case first && fault == "wrong byte":
					flipping(holder.Serve, 2<<20)(ctx, peer, c)
				default:
					holder.Serve(ctx, peer, c)
				}
			}
			if fault == "broken streams" {
				l.cut = func(record.NodeID) int64 { return 5 << 19 }
			}
			var done int64
			withOddOnes := append(blobs, blobs[1], record.Blob{})
			err := s.FetchAll(t.Context(), withOddOnes, func(n int64) { done = n }, from)
			if err != nil || done != total || l.opened.Load() != streams {
				t.Errorf("FetchAll = %v with %d of %d bytes in %d streams", err, done, total, l.opened.Load())
			}
			for i, b := range blobs {
				wantBlob(t, s, b.Ref, content(sizes[i], byte(i)))
			}
		})
	}
}

func TestFetchAllNeedsAccessToEachBlob(t *testing.T) {
	l, secret := newLAN(t), blob.Sum(content(200, 1))
	may := func(_ record.NodeID, ref record.Ref, _ bool) bool { return ref != secret }
	holder, from := l.join(1, "", blob.Config{May: may})
	s, _ := l.join(2, "", blob.Config{})
	blobs, _ := putSizes(t, holder, 100, 200, 300)
	if err := s.FetchAll(t.Context(), blobs, nil, from); !errors.Is(err, blob.ErrDenied) || s.Has(secret) {
		t.Errorf("FetchAll = %v", err)
	}
}

func TestFetchAllSplitsLongLists(t *testing.T) {
	l := newLAN(t)
	holder, from := l.join(1, "", blob.Config{May: allow})
	s, _ := l.join(2, "", blob.Config{})
	sizes := make([]int, 5000)
	for i := range sizes {
		sizes[i] = i + 1
	}
	blobs, _ := putSizes(t, holder, sizes...)
	if err := s.FetchAll(t.Context(), blobs, nil, from); err != nil || l.opened.Load() != 2 {
		t.Errorf("FetchAll = %v in %d streams", err, l.opened.Load())
	}
}

func TestFetchAllLinksTheFilesOfALocalHolder(t *testing.T) {
	if runtime.GOOS == "windows" {
		return // The store makes no hard links there.
	}
	dirs := []string{t.TempDir(), t.TempDir()}
	s, a := node(t, dirs[0], allTransports)
	holder, b := node(t, dirs[1], allTransports)
	a.Learn(b.ID(), b.Addr())
	blobs, _ := putSizes(t, holder, 2<<20, 100)
	if err := s.FetchAll(t.Context(), blobs, nil, b.ID()); err != nil {
		t.Fatal(err)
	}
	var copies []os.FileInfo
	for _, dir := range dirs {
		paths, _ := filepath.Glob(filepath.Join(dir, "*", "*", "*"))
		for _, path := range paths {
			info, _ := os.Stat(path)
			copies = append(copies, info)
		}
	}
	if len(copies) != 2 || !os.SameFile(copies[0], copies[1]) {
		t.Errorf("the stores have %d large files, want two links to one", len(copies))
	}
}
