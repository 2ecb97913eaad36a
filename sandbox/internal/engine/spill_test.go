package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	esys "github.com/tetratelabs/wazero/experimental/sys"
)

// A spillingHost keeps pages in a map.
type spillingHost struct {
	memHost
	pages map[uint32][]byte
}

func (h *spillingHost) WritePage(slot uint32, data []byte) error {
	h.pages[slot] = bytes.Clone(data)
	if len(data) == 0 {
		delete(h.pages, slot)
	}
	return nil
}

func (h *spillingHost) ReadPage(slot uint32, data []byte) error {
	if len(data) != len(h.pages[slot]) {
		return fmt.Errorf("slot %d has %d bytes, not %d", slot, len(h.pages[slot]), len(data))
	}
	h.reads++
	copy(data, h.pages[slot])
	return nil
}

func TestSpilledFilesMatchAModel(t *testing.T) {
	const files, maxSize = 3, 2 * residentPages * chunk
	h := &spillingHost{pages: map[uint32][]byte{}}
	f, err := newTree(t, h, nil)
	if err != nil {
		t.Fatal(err)
	}
	f.run.eng.cfg.Files = 5 * chunk
	var open [files]*openFile
	var model [files][]byte
	for i := range open {
		open[i] = openPath(t, f, fmt.Sprint("tmp/", i), esys.O_RDWR|esys.O_CREAT)
	}
	resize := func(i, size int) {
		model[i] = append(model[i], make([]byte, max(size-len(model[i]), 0))...)[:size]
	}
	source := rand.NewChaCha8([32]byte{})
	rng := rand.New(source)
	for step := range 2000 {
		i, at := rng.IntN(files), rng.IntN(maxSize)
		data := make([]byte, 1+rng.IntN(1<<rng.IntN(19)))
		var errno esys.Errno
		switch op := rng.IntN(20); {
		case op == 0:
			errno = open[i].Truncate(int64(at))
			resize(i, at)
		case op < 12:
			source.Read(data)
			_, errno = open[i].Pwrite(data, int64(at))
			resize(i, max(len(model[i]), at+len(data)))
			copy(model[i][at:], data)
		default:
			var n int
			n, errno = open[i].Pread(data, int64(at))
			rest := model[i][min(at, len(model[i])):]
			if !bytes.Equal(data[:n], rest[:min(len(rest), len(data))]) {
				t.Fatalf("step %d: file %d differs at %d", step, i, at)
			}
		}
		if errno != 0 {
			t.Fatalf("step %d: %v", step, errno)
		}
	}
	for i, file := range open {
		var saved bytes.Buffer
		n := entry(t, f, fmt.Sprint("tmp/", i)).node
		if err := n.copyTo(&saved); err != nil || !bytes.Equal(saved.Bytes(), model[i]) {
			t.Errorf("the snapshot of file %d differs: %v", i, err)
		}
		file.Close()
	}
	checkEmptied(t, f)
	if h.reads == 0 || len(h.pages) > 0 || f.run.constrained {
		t.Errorf("%d pages were read, %d are left, constrained: %v", h.reads, len(h.pages), f.run.constrained)
	}
}
