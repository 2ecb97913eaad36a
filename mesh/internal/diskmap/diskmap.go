// Package diskmap provides a hash map that keeps all but a few of its pages in a scratch file.
//
// It holds the tables that have rows for every retained job or blob, so that a node's memory does not follow its
// history. A Map uses extendible hashing, and needs about 12 bytes of memory for each page of 4 KiB. It is not durable:
// its owner rebuilds it at every start. While the disk refuses writes, pages stay in memory and no row is lost. A Map
// is safe for concurrent use.
package diskmap

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
	"unsafe"
)

const (
	pageSize    = 4096 // bytes
	cachedPages = 64
)

// A Map maps keys to values. Both types must consist of fixed-size integers, booleans and arrays of them.
type Map[K comparable, V any] struct {
	seed    maphash.Seed // random, so that peers cannot choose keys that collide
	perPage int

	mu        sync.Mutex
	file      scratchFile
	directory []uint32 // page numbers, indexed by the leading bits of a key's hash
	depth     uint8    // number of those bits
	pages     []pageInfo
	cache     map[uint32]*page[K, V]
	spare     *page[K, V] // the last evicted page, for reuse
	loading   bool
	rows      int
	err       error
}

type pageInfo struct {
	rows  uint16
	depth uint8 // number of leading hash bits that all keys of the page share
}

type page[K comparable, V any] struct {
	rows  []row[K, V]
	dirty bool
}

type row[K comparable, V any] struct {
	key   K
	value V
}

// bytes returns the memory of a page's rows. Only this process reads the file, so it needs no portable encoding.
func (p *page[K, V]) bytes() []byte {
	size := len(p.rows) * int(unsafe.Sizeof(row[K, V]{}))
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(p.rows))), size)
}

func (p *page[K, V]) find(key K) int {
	for i := range p.rows {
		if p.rows[i].key == key {
			return i
		}
	}
	return -1
}

// New returns an empty map. It creates a file at path once it outgrows its cache. With an empty path, all pages stay in
// memory.
func New[K comparable, V any](path string) *Map[K, V] {
	if binary.Size(row[K, V]{}) <= 0 {
		panic(fmt.Sprintf("diskmap: %T has no fixed size", row[K, V]{}))
	}
	return &Map[K, V]{
		seed: maphash.MakeSeed(), perPage: pageSize / int(unsafe.Sizeof(row[K, V]{})), file: scratchFile{path: path},
		directory: []uint32{0}, pages: []pageInfo{{}}, cache: map[uint32]*page[K, V]{},
	}
}

// Get returns the value of a key, and whether the key is present.
func (m *Map[K, V]) Get(key K) (value V, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.evictLocked()
	p := m.pageLocked(m.numberLocked(m.hash(key)))
	if i := p.find(key); i >= 0 {
		return p.rows[i].value, true
	}
	return value, false
}

// Set stores the value of a key.
func (m *Map[K, V]) Set(key K, value V) {
	m.Update(key, func(V, bool) (V, bool) { return value, true })
}

// Delete removes a key, and returns the value that it had.
func (m *Map[K, V]) Delete(key K) (old V, found bool) {
	m.Update(key, func(v V, ok bool) (V, bool) {
		old, found = v, ok
		return v, false
	})
	return old, found
}

// Update atomically replaces the value of a key by the result of f, or removes the key if f does not keep it. The
// function must not use the map.
func (m *Map[K, V]) Update(key K, f func(old V, found bool) (value V, keep bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.evictLocked()
	hash := m.hash(key)
	n := m.numberLocked(hash)
	p := m.pageLocked(n)
	var old V
	i := p.find(key)
	if i >= 0 {
		old = p.rows[i].value
	}
	switch value, keep := f(old, i >= 0); {
	case keep && i >= 0:
		p.rows[i].value = value
	case keep:
		for len(p.rows) == m.perPage {
			m.splitLocked(hash)
			n = m.numberLocked(hash)
			p = m.pageLocked(n)
		}
		p.rows = append(p.rows, row[K, V]{key, value})
	case i >= 0:
		p.rows = slices.Delete(p.rows, i, i+1)
	default:
		return
	}
	m.changedLocked(n, p)
}

// All yields a copy of each row, in no order, and holds no lock meanwhile. A key that is present throughout is yielded
// exactly once, even if the map changes.
func (m *Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		var rows []row[K, V]
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			m.mu.Lock()
			n := m.numberLocked(cursor)
			rows = append(rows[:0], m.pageLocked(n).rows...)
			cursor += math.MaxUint64>>m.pages[n].depth + 1 // Pages never merge, so this stays the start of a page.
			m.evictLocked()
			m.mu.Unlock()
			for _, r := range rows {
				if !yield(r.key, r.value) {
					return
				}
			}
		}
	}
}

// DeleteFunc removes the rows for which f is true. It does not block other callers for the whole scan.
func (m *Map[K, V]) DeleteFunc(f func(K, V) bool) {
	for key, value := range m.All() {
		if f(key, value) {
			m.Update(key, func(now V, found bool) (V, bool) { return now, found && !f(key, now) })
		}
	}
}

// Len returns the number of rows.
func (m *Map[K, V]) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows
}

// BulkLoad keeps all pages in memory until done is called, so that filling the map writes each page only once.
func (m *Map[K, V]) BulkLoad() (done func()) {
	set := func(loading bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.loading = loading
		m.evictLocked()
	}
	set(true)
	return func() { set(false) }
}

// Err returns the first error in reading the file. From then on rows may be missing, so the caller must not take the
// absence of a key as a permission.
func (m *Map[K, V]) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// Close deletes the file. A later call that needs it sets Err.
func (m *Map[K, V]) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.file.close()
}

func (m *Map[K, V]) hash(key K) uint64 { return maphash.Comparable(m.seed, key) }

func (m *Map[K, V]) numberLocked(hash uint64) uint32 { return m.directory[hash>>(64-m.depth)] }

// pageLocked brings a page into the cache. A page that cannot be read becomes empty.
func (m *Map[K, V]) pageLocked(n uint32) *page[K, V] {
	p := m.cache[n]
	if p != nil {
		return p
	}
	if p, m.spare = m.spare, nil; p == nil {
		p = &page[K, V]{rows: make([]row[K, V], m.perPage)}
	}
	m.cache[n], p.rows = p, p.rows[:m.pages[n].rows]
	if len(p.rows) == 0 {
		return p
	}
	if err := m.file.read(p.bytes(), int64(n)*pageSize); err != nil {
		if m.err == nil {
			m.err = fmt.Errorf("read the index %s: %w", m.file.path, err)
		}
		p.rows = p.rows[:0]
		m.changedLocked(n, p)
	}
	return p
}

func (m *Map[K, V]) changedLocked(n uint32, p *page[K, V]) {
	m.rows += len(p.rows) - int(m.pages[n].rows)
	m.pages[n].rows, p.dirty = uint16(len(p.rows)), true
}

// splitLocked divides the page of a hash by the next bit of its keys' hashes.
func (m *Map[K, V]) splitLocked(hash uint64) {
	low, high := m.numberLocked(hash), uint32(len(m.pages))
	depth := m.pages[low].depth + 1
	if depth > m.depth {
		doubled := make([]uint32, 2*len(m.directory))
		for i := range doubled {
			doubled[i] = m.directory[i/2]
		}
		m.directory, m.depth = doubled, depth
	}
	m.pages[low].depth = depth
	m.pages = append(m.pages, pageInfo{depth: depth})
	first := (hash>>(64-depth) | 1) << (m.depth - depth)
	for i := range uint64(1) << (m.depth - depth) {
		m.directory[first+i] = high
	}
	from, to := m.pageLocked(low), m.pageLocked(high)
	from.rows = slices.DeleteFunc(from.rows, func(r row[K, V]) bool {
		moves := m.numberLocked(m.hash(r.key)) == high
		if moves {
			to.rows = append(to.rows, r)
		}
		return moves
	})
	m.changedLocked(low, from)
	m.changedLocked(high, to)
}

// evictLocked writes random pages to the file until the cache has its normal size, or a write fails.
func (m *Map[K, V]) evictLocked() {
	excess := len(m.cache) - cachedPages
	if excess <= 0 || m.loading || m.file.path == "" {
		return
	}
	for n, p := range m.cache {
		if p.dirty && m.file.write(p.bytes(), int64(n)*pageSize) != nil {
			return
		}
		delete(m.cache, n)
		p.dirty, m.spare = false, p
		if len(m.cache) == cachedPages {
			break
		}
	}
	if excess > 2 { // A Go map never shrinks, and iterating over a sparse one is slow.
		m.cache = maps.Collect(maps.All(m.cache))
	}
}
