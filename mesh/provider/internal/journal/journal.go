// Package journal keeps the state of a provider's leases that must survive a restart.
//
// A Journal is safe for concurrent use.
package journal

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// An Entry holds the state of a lease that must survive a provider restart. With this state, the provider can
// still be paid after the restart, and the job does not have to use up a retry.
type Entry struct {
	Lease record.Signed[record.Lease] `cbor:"1,keyasint"`
	Job   record.Signed[record.Job]   `cbor:"2,keyasint"`
	// Receipt is the run's unsigned receipt, or nil if the run did not finish.
	Receipt *record.Receipt `cbor:"3,keyasint,omitempty"`
	Outputs []record.Ref    `cbor:"4,keyasint,omitempty"`
	// Left is true if a graceful shutdown interrupted the run, which may then be restarted.
	Left bool          `cbor:"5,keyasint,omitempty"`
	At   record.Millis `cbor:"6,keyasint"`
}

// A Journal is a write-ahead log in two files. When the newer file is full, it replaces the older one. Each record is
// a length, a truncated SHA-256 checksum and the payload. A torn record at the end is truncated on open.
type Journal struct {
	dir string // empty disables the journal

	mu   sync.Mutex
	next *batch // batch that is collecting entries for the next write

	io   sync.Mutex
	f    *os.File
	size int64

	// Torn lists the files that ended in an incomplete entry when the journal was opened.
	Torn []string
}

// A batch is a group of entries committed by one write and one fsync.
type batch struct {
	b    []byte
	done chan struct{}
	err  error // set before done is closed
}

const (
	maxFileSize     = 8 << 20  // file size in bytes at which the journal rotates
	maxEntrySize    = 16 << 20 // bytes
	entryHeaderSize = 12
)

// Open opens the journal in dir and returns the latest entry for each lease. An empty dir gives a journal that keeps
// nothing.
func Open(dir string) (*Journal, map[record.Ref]Entry, error) {
	j, entries := &Journal{dir: dir}, map[record.Ref]Entry{}
	if dir == "" {
		return j, entries, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, nil, err
	}
	for _, path := range []string{j.older(), j.newer()} {
		end, err := readEntries(path, entries)
		if err != nil {
			return nil, nil, err
		}
		if info, err := os.Stat(path); err == nil && info.Size() > end {
			j.Torn = append(j.Torn, path)
		}
		j.size = end
	}
	f, err := os.OpenFile(j.newer(), os.O_RDWR|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(f.Truncate(j.size), atomicfile.SyncDir(dir))
	}
	j.f = f
	return j, entries, err
}

func (j *Journal) newer() string { return filepath.Join(j.dir, "leases.new") }
func (j *Journal) older() string { return filepath.Join(j.dir, "leases.old") }

// readEntries adds a file's entries to the given map, and returns the offset after the last complete entry.
func readEntries(path string, into map[record.Ref]Entry) (end int64, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return scanEntries(bufio.NewReader(f), func(n Entry) { into[n.Lease.Ref()] = n })
}

// scanEntries calls each for every entry up to the first one that is incomplete or damaged, and returns the offset at
// which the valid entries end. Only a failure to read is an error.
func scanEntries(r io.Reader, each func(Entry)) (end int64, err error) {
	for {
		var head [entryHeaderSize]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return end, ignoreEOF(err)
		}
		n := binary.BigEndian.Uint32(head[:])
		if n > maxEntrySize {
			return end, nil
		}
		var b []byte
		if b, err = io.ReadAll(io.LimitReader(r, int64(n))); err != nil {
			return end, err
		}
		sum := sha256.Sum256(b)
		var x Entry
		if len(b) != int(n) || string(sum[:8]) != string(head[4:]) || record.Decode(b, &x) != nil {
			return end, nil
		}
		each(x)
		end += entryHeaderSize + int64(n)
	}
}

// ignoreEOF returns nil for end-of-file errors, and err otherwise.
func ignoreEOF(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return nil
	}
	return err
}

// Write appends an entry and returns once it is on disk. It uses group commit: entries that arrive during
// a write form the next batch, and the first caller in that batch writes all of them.
func (j *Journal) Write(n Entry) error {
	if j.dir == "" {
		return nil
	}
	b, err := record.Encode(n)
	if err == nil && len(b) > maxEntrySize {
		err = fmt.Errorf("journal entry of %d bytes exceeds the limit of %d", len(b), maxEntrySize)
	}
	if err != nil {
		return err
	}
	sum := sha256.Sum256(b)
	j.mu.Lock()
	p := j.next
	lead := p == nil
	if lead {
		p = &batch{done: make(chan struct{})}
		j.next = p
	}
	p.b = append(binary.BigEndian.AppendUint32(p.b, uint32(len(b))), sum[:8]...)
	p.b = append(p.b, b...)
	j.mu.Unlock()
	if !lead {
		<-p.done
		return p.err
	}
	j.io.Lock()
	defer j.io.Unlock()
	j.mu.Lock()
	j.next = nil
	j.mu.Unlock()
	p.err = j.commitLocked(p.b)
	close(p.done)
	return p.err
}

// commitLocked appends bytes to the journal and syncs them, after rotating a file that is full. After a failure, the
// next write starts at the same offset.
func (j *Journal) commitLocked(b []byte) error {
	if j.size >= maxFileSize {
		if err := j.rotateLocked(); err != nil {
			return err
		}
	}
	_, err := j.f.WriteAt(b, j.size)
	if err == nil {
		err = j.f.Sync()
	}
	if err == nil {
		j.size += int64(len(b))
	}
	return err
}

// rotateLocked replaces the older file with the current one and starts a new file.
func (j *Journal) rotateLocked() error {
	_ = j.f.Close() // the data is already synced; close first because some systems cannot rename an open file
	if err := os.Rename(j.newer(), j.older()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(j.newer(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	j.f, j.size = f, 0
	return atomicfile.SyncDir(j.dir)
}

// Close closes the journal's file.
func (j *Journal) Close() error {
	if j.f == nil {
		return nil
	}
	return j.f.Close()
}
