package sandbox

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"idlemesh/sandbox/frame"
)

const (
	// spillSlack is what a run may spill beyond its limit on outputs. It covers the 256 MiB of /tmp, and pages that have
	// been truncated but not yet written back.
	spillSlack = 260 << 20
	// spaceStep is the number of bytes that a run may spill between two calls of Config.Space.
	spaceStep = 64 << 20
)

// A spillFile holds the pages of a run's files that do not fit into its worker's memory. The agent writes it, so that
// the worker needs no access to the disk and cannot exceed the run's limit. Pages are encrypted under a key that exists
// only in memory, because a tenant's data must not outlast the run on the provider's disk.
type spillFile struct {
	dir   string            // empty means the system's temporary directory
	space func(int64) error // see Config.Space
	limit uint64            // bytes of all pages

	file    *os.File // nil until the first write
	isNamed bool     // the system could not remove the open file
	block   cipher.Block
	slots   []spillSlot
	used    uint64 // bytes of all pages
	granted uint64 // value of used up to which the disk is known to have room
	writes  uint64
}

type spillSlot struct {
	nonce  uint64 // number of the write that filled the slot, so that no key stream is used twice
	length uint32
}

func (c Config) newSpillFile(l Limits) spillFile {
	s := spillFile{space: c.Space, limit: min(l.Output, math.MaxInt64/2) + spillSlack}
	if c.Dir != "" {
		s.dir = filepath.Join(c.Dir, workersDir)
	}
	return s
}

// write stores a page, and overwrites p.Bytes with its ciphertext.
func (s *spillFile) write(p frame.Spill) error {
	// Each file may end with a page that is not full.
	if len(p.Bytes) > frame.Page || uint64(p.Slot) >= s.limit/frame.Page+maxFiles {
		return fmt.Errorf("%w: invalid page of %d bytes in slot %d", errProtocol, len(p.Bytes), p.Slot)
	}
	if missing := int(p.Slot) + 1 - len(s.slots); missing > 0 {
		s.slots = append(s.slots, make([]spillSlot, missing)...)
	}
	previous := int(s.slots[p.Slot].length)
	used := s.used - uint64(previous) + uint64(len(p.Bytes))
	if used > s.limit {
		return fmt.Errorf("%w: spilled files beyond the limit", errProtocol)
	}
	if err := s.prepare(used); err != nil {
		return fmt.Errorf("keep the task's files on disk: %w", err)
	}
	offset := int64(p.Slot) * frame.Page
	if len(p.Bytes) < previous {
		punchHole(s.file, offset, frame.Page)
	}
	s.used = used
	s.writes++
	s.slots[p.Slot] = spillSlot{nonce: s.writes, length: uint32(len(p.Bytes))}
	s.applyKeyStream(s.writes, p.Bytes)
	if _, err := s.file.WriteAt(p.Bytes, offset); err != nil {
		return fmt.Errorf("keep the task's files on disk: %w", err)
	}
	return nil
}

// prepare creates the file if necessary, and checks that the disk has room for it to grow to used bytes.
func (s *spillFile) prepare(used uint64) error {
	if s.space != nil && used > s.granted {
		if err := s.space(spaceStep); err != nil {
			return err
		}
		s.granted = used + spaceStep
	}
	if s.file != nil {
		return nil
	}
	var key [32]byte
	rand.Read(key[:])
	block, err := aes.NewCipher(key[:])
	if err == nil && s.dir != "" {
		err = os.MkdirAll(s.dir, 0o700)
	}
	if err != nil {
		return err
	}
	if s.file, err = os.CreateTemp(s.dir, "spill-"); err != nil {
		return err
	}
	s.block = block
	s.isNamed = os.Remove(s.file.Name()) != nil // Without a name, the file disappears even if the agent is killed.
	return nil
}

// read returns the page that a Read frame asks for. It uses buf, which must have q.N bytes.
func (s *spillFile) read(q frame.Read, buf []byte) ([]byte, error) {
	slot := q.Offset / frame.Page
	if q.Offset%frame.Page != 0 || slot >= int64(len(s.slots)) || q.N == 0 || q.N != s.slots[slot].length {
		return nil, fmt.Errorf("%w: no page of %d bytes at offset %d", errProtocol, q.N, q.Offset)
	}
	if _, err := s.file.ReadAt(buf, q.Offset); err != nil {
		return nil, fmt.Errorf("read the task's files from disk: %w", err)
	}
	s.applyKeyStream(s.slots[slot].nonce, buf)
	return buf, nil
}

// applyKeyStream encrypts or decrypts a page in place, with AES-CTR.
func (s *spillFile) applyKeyStream(nonce uint64, data []byte) {
	var iv [aes.BlockSize]byte
	binary.BigEndian.PutUint64(iv[:], nonce)
	cipher.NewCTR(s.block, iv[:]).XORKeyStream(data, data)
}

func (s *spillFile) close() error {
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	if s.isNamed {
		err = errors.Join(err, os.Remove(s.file.Name()))
	}
	return err
}
