package blob_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"idlemesh/mesh/blob"
)

type memory struct{ *bytes.Reader }

func (memory) Close() error { return nil }

func TestLend(t *testing.T) {
	secret := []byte("secret")
	for _, n := range sizes {
		l, dir, plain, opened := newLAN(t), t.TempDir(), content(n, 1), 0
		there, to := l.join(2, "", blob.Config{May: allow})
		src := blob.Source{Size: int64(n), Stamp: "one", Open: func() (blob.Content, error) {
			opened++
			return memory{bytes.NewReader(plain)}, nil
		}}
		var want bytes.Buffer
		blob.Encrypt(blob.ContentKey(secret, blob.Sum(plain)), &want).Write(plain)
		for range 2 { // the second round reopens the store and must use the cached hashes
			here, _ := l.join(1, dir, blob.Config{})
			b, err := here.Lend(t.Context(), secret, src, nil)
			if err := errors.Join(err, here.Push(t.Context(), b.Ref, to, nil)); err != nil ||
				here.Has(b.Ref) || opened != 2 {
				t.Fatalf("%d bytes: opened %d times, copied %v: %v", n, opened, here.Has(b.Ref), err)
			}
			wantBlob(t, there, b.Ref, want.Bytes())
			here.Return(b.Ref)
			if !errors.Is(here.Push(t.Context(), b.Ref, to, nil), blob.ErrMissing) {
				t.Error("Push still finds the blob after Return")
			}
		}
	}
}

func TestPushDetectsChangedSource(t *testing.T) {
	l, plain := newLAN(t), content(3<<20, 1)
	here, _ := l.join(1, t.TempDir(), blob.Config{})
	_, to := l.join(2, "", blob.Config{May: allow})
	src := blob.Source{Size: 3 << 20, Stamp: "lies", Open: func() (blob.Content, error) {
		return memory{bytes.NewReader(plain)}, nil
	}}
	first, _ := here.Lend(t.Context(), nil, src, nil)
	plain[2<<20]++
	if err := here.Push(t.Context(), first.Ref, to, nil); !errors.Is(err, blob.ErrChanged) {
		t.Errorf("Push = %v", err)
	}
	if second, err := here.Lend(t.Context(), nil, src, nil); err != nil || second.Ref == first.Ref {
		t.Errorf("Lend still returns the cached hash of the old content: %v", err)
	}
}

func TestReserve(t *testing.T) {
	var log bytes.Buffer
	l := newLAN(t)
	here, _ := l.join(1, "", blob.Config{})
	_, to := l.join(2, t.TempDir(), blob.Config{
		May: allow, Reserve: 1 << 60, Log: slog.New(slog.NewTextHandler(&log, nil)),
	})
	for range 2 {
		if err := here.Push(t.Context(), put(t, here, content(1<<20, 1)), to, nil); !errors.Is(err, blob.ErrFull) {
			t.Errorf("Push = %v", err)
		}
	}
	l.wg.Wait()
	if strings.Count(log.String(), "the disk is full") != 1 {
		t.Errorf("the log says %q", &log)
	}
}

func TestFailedSpaceCheckEvictsNothing(t *testing.T) {
	now := time.Now()
	s, _ := newLAN(t).join(1, t.TempDir(), blob.Config{Now: func() time.Time { return now }})
	ref := put(t, s, content(1<<20, 1))
	now = now.Add(2 * time.Hour)
	if err := s.Space(1 << 60); !errors.Is(err, blob.ErrFull) || !s.Has(ref) {
		t.Errorf("Space = %v, and the blob is here: %v", err, s.Has(ref))
	}
}

func TestStoresShareBoundedHashesAndRebuildDamagedOnes(t *testing.T) {
	shared, opened := t.TempDir(), 0
	lend := func(stamp string, wantOpened int) {
		t.Helper()
		s, err := blob.Open(t.TempDir(), nil, blob.Config{HashDir: shared})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		b, err := s.LendPlain(t.Context(), blob.Source{Size: 9, Stamp: stamp, Open: func() (blob.Content, error) {
			opened++
			return memory{bytes.NewReader(content(9, 1))}, nil
		}}, nil)
		if err != nil || b.Ref != blob.Sum(content(9, 1)) || opened != wantOpened {
			t.Fatalf("opened %d times, want %d: %v", opened, wantOpened, err)
		}
	}
	lend("a", 1)
	lend("a", 1)
	files, _ := filepath.Glob(filepath.Join(shared, "*"))
	os.Truncate(files[0], 50)
	lend("a", 2)
	lend("a", 2)
	os.Truncate(files[0], 65<<20)
	lend("b", 3)
	if _, err := os.Stat(files[0]); err == nil {
		t.Error("the hashes exceed their limit")
	}
}

func TestLendWithoutAStampSeesEveryChange(t *testing.T) {
	secret, plain := []byte("secret"), content(3<<20, 1)
	here, _ := newLAN(t).join(1, t.TempDir(), blob.Config{})
	src := blob.Source{Size: 3 << 20, Open: func() (blob.Content, error) { return memory{bytes.NewReader(plain)}, nil }}
	for _, first := range []byte{1, 2, 2, 1} {
		plain[2<<20] = first
		var want bytes.Buffer
		blob.Encrypt(blob.ContentKey(secret, blob.Sum(plain)), &want).Write(plain)
		if b, err := here.Lend(t.Context(), secret, src, nil); err != nil || b.Ref != blob.Sum(want.Bytes()) {
			t.Errorf("with the byte %d, Lend returns another blob: %v", first, err)
		}
	}
}
