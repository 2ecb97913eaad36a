package engine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"idlemesh/sandbox"
)

// mountInputs builds the directory tree under /in.
func (f *fileSystem) mountInputs(in *node, inputs map[string]sandbox.Input) error {
	for _, path := range slices.Sorted(maps.Keys(inputs)) {
		i := inputs[path]
		switch {
		case !fs.ValidPath(path) || path == "." || len(path) > maxPath || strings.ContainsRune(path, 0):
			return badModule{fmt.Errorf("input %q: want a relative path without empty, . or .. components", path)}
		case i.Size < 0 || i.Offset < 0 || i.Offset+i.Size < 0:
			return badModule{fmt.Errorf("input %q: invalid range of %d bytes at offset %d", path, i.Size, i.Offset)}
		}
		dir := in
		parts := strings.Split(path, "/")
		for _, p := range parts[:len(parts)-1] {
			if dir.children[p] == nil {
				dir.children[p] = f.dir(dir, nil)
			}
			if dir = dir.children[p]; !dir.isDir() {
				return badModule{fmt.Errorf("input %q: a parent directory is also an input file", path)}
			}
		}
		name := parts[len(parts)-1]
		if dir.children[name] != nil {
			return badModule{fmt.Errorf("input %q is both a file and a directory", path)}
		}
		n := f.file(dir, nil)
		n.in, n.size = &i, i.Size
		dir.children[name] = n
	}
	return nil
}

// mountSecrets creates the files under /run/secrets. Reading them does not involve the Host, so their contents never
// reach a transcript.
func (f *fileSystem) mountSecrets(secrets map[string][]byte) error {
	if len(secrets) == 0 {
		return nil
	}
	run := f.dir(f.root, nil)
	dir := f.dir(run, nil)
	f.root.children["run"], run.children["secrets"] = run, dir
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		if !fs.ValidPath(name) || name == "." || len(name) > maxName || strings.ContainsAny(name, "/\x00") {
			return badModule{fmt.Errorf("secret %q: the name must be a single path component", name)}
		}
		n := f.file(dir, nil)
		n.size, n.chunks = int64(len(secrets[name])), slices.Collect(slices.Chunk(secrets[name], chunk))
		dir.children[name] = n
	}
	return nil
}

const (
	blockSize  = 256 << 10
	blockCount = 16
)

// A blockCache is a small LRU cache of large blob blocks. It avoids a round trip to the agent for each read when a
// guest reads line by line, or reads thousands of small files from one pack.
type blockCache struct {
	host  sandbox.Host
	blobs map[string]*blob
	clock uint64
	held  int // number of cached blocks

	// A block is cached only at its second miss, so that scattered reads do not each fetch a whole block. A transcript
	// lists every fetch, so a run that is recorded or replayed keeps the older rule, and caches at the first miss.
	cachesAtOnce bool
	missed       [blockCount]blockID // a ring of the latest first misses
	misses       int
}

type blob struct {
	io.ReaderAt
	cached []block
}

type blockID struct {
	blob *blob
	at   int64
}

// A block is one cached range of a blob.
type block struct {
	at   int64
	data []byte
	used uint64
}

// read fills p from the named blob at off. A short read is a Host error.
func (b *blockCache) read(name string, p []byte, off int64) error {
	r, err := b.open(name)
	if err != nil {
		return err
	}
	for len(p) > 0 {
		if off%blockSize == 0 && len(p) >= blockSize {
			n := len(p) - len(p)%blockSize
			if err := readFull(r, p[:n], off); err != nil {
				return err
			}
			p, off = p[n:], off+int64(n)
			continue
		}
		if !b.admits(blockID{r, off - off%blockSize}) {
			n := min(int64(len(p)), blockSize-off%blockSize)
			if err := readFull(r, p[:n], off); err != nil {
				return err
			}
			p, off = p[n:], off+n
			continue
		}
		data, err := b.block(r, off-off%blockSize)
		if err != nil {
			return err
		}
		if off%blockSize >= int64(len(data)) {
			return fmt.Errorf("input %q ends before byte %d: %w", name, off, io.ErrUnexpectedEOF)
		}
		n := copy(p, data[off%blockSize:])
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// admits reports whether a block is cached or should be, and otherwise notes its first miss.
func (b *blockCache) admits(id blockID) bool {
	isCached := slices.ContainsFunc(id.blob.cached, func(k block) bool { return k.at == id.at })
	if b.cachesAtOnce || isCached || slices.Contains(b.missed[:], id) {
		return true
	}
	b.missed[b.misses%len(b.missed)] = id
	b.misses++
	return false
}

func (b *blockCache) open(name string) (*blob, error) {
	if r := b.blobs[name]; r != nil {
		return r, nil
	}
	at, err := b.host.Open(name)
	if err != nil {
		return nil, err
	}
	b.blobs[name] = &blob{ReaderAt: at}
	return b.blobs[name], nil
}

func readFull(r io.ReaderAt, p []byte, off int64) error {
	if n, err := r.ReadAt(p, off); n < len(p) {
		return fmt.Errorf("input ends %d bytes early: %w", len(p)-n, err)
	}
	return nil
}

// block returns the block of blob r at the given offset. Only the last block of a blob is shorter than blockSize.
func (b *blockCache) block(r *blob, at int64) ([]byte, error) {
	b.clock++
	for i := range r.cached {
		if r.cached[i].at == at {
			r.cached[i].used = b.clock
			return r.cached[i].data, nil
		}
	}
	var data []byte
	if b.held < blockCount {
		b.held++
		data = make([]byte, blockSize)
	} else {
		data = b.evict()
	}
	n, err := r.ReadAt(data[:blockSize], at)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	r.cached = append(r.cached, block{at, data[:n], b.clock})
	return data[:n], nil
}

// evict removes the least recently used block and returns its buffer for reuse.
func (b *blockCache) evict() []byte {
	var from *blob
	var oldest int
	for _, r := range b.blobs {
		for i, k := range r.cached {
			if from == nil || k.used < from.cached[oldest].used {
				from, oldest = r, i
			}
		}
	}
	data := from.cached[oldest].data
	from.cached = slices.Delete(from.cached, oldest, oldest+1)
	return data[:blockSize]
}
