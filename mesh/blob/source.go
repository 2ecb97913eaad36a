package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
)

// A Source is content that lies outside the store, such as a tenant's file.
type Source struct {
	Size int64 // bytes
	// Stamp is another whenever the content is. What a stamp stands for is remembered, so that
	// the content is not read again. Empty means that nothing is remembered.
	Stamp string
	// Open is called for each pass over the content. Close may return ErrChanged.
	Open func() (Content, error)
}

// Content is read at several offsets at once.
type Content interface {
	io.ReaderAt
	io.Closer
}

// ErrChanged is returned for a Source whose content is not what it was.
var ErrChanged = errors.New("it changed while it was read")

// A lazyBlob is a blob that is made of its source whenever a peer wants it.
type lazyBlob struct {
	Source
	key    [32]byte
	leaves []leaf
	memo   record.Ref // the name of what is remembered
}

// Lend returns the blob that src is when it is encrypted under ContentKey, and lets Push
// send it without a copy in the store, until Return. progress, which may be nil, is told
// how far reading has come, up to src.Size.
func (s *Store) Lend(ctx context.Context, secret []byte, src Source, progress func(int64)) (record.Blob, error) {
	if progress == nil {
		progress = ignore
	}
	l := &lazyBlob{Source: src, memo: Sum(fmt.Appendf(nil, "%x %d %s", secret, src.Size, src.Stamp))}
	m, known := s.recall(l)
	if !known {
		var err error
		if m, err = s.study(ctx, secret, src, progress); err != nil {
			return record.Blob{}, err
		}
		s.remember(l, m)
	}
	l.key, l.leaves = ContentKey(secret, m.Plain), m.Leaves
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loans[m.Ref] = append(s.loans[m.Ref], l)
	return record.Blob{Ref: m.Ref, Size: uint64(src.Size), Key: l.key[:]}, nil
}

// study reads a source twice: for its key, and for its name under that key.
func (s *Store) study(ctx context.Context, secret []byte, src Source, progress func(int64)) (m memo, err error) {
	c, err := src.Open()
	if err != nil {
		return m, err
	}
	defer func() { err = cmp.Or(err, c.Close()) }()
	m.Leaves = make([]leaf, groupsOf(src.Size))
	hash := func(r io.ReaderAt, done int64) error {
		return s.run(pipeline{
			work: func(i int64, b []byte) error {
				err := readSource(r, i, b)
				m.Leaves[i] = leafOf(len(m.Leaves), i, b)
				return err
			},
			last: func(i int64, b []byte) error {
				progress((done + i*group + int64(len(b))) / 2)
				return ctx.Err()
			},
		}, src.Size, 0)
	}
	if err := hash(c, 0); err != nil {
		return m, err
	}
	m.Plain = root(m.Leaves)
	err = hash(Decrypt(c, ContentKey(secret, m.Plain)), src.Size) // CTR is its own inverse
	m.Ref = root(m.Leaves)
	return m, err
}

func readSource(r io.ReaderAt, i int64, b []byte) error {
	switch n, err := r.ReadAt(b, i*group); {
	case n == len(b):
		return nil
	case err == io.EOF:
		return ErrChanged
	default:
		return err
	}
}

// Return ends one Lend of each blob.
func (s *Store) Return(refs ...record.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ref := range refs {
		if list := s.loans[ref]; len(list) > 1 {
			s.loans[ref] = list[1:]
		} else {
			delete(s.loans, ref)
		}
	}
}

func (s *Store) loanOf(ref record.Ref) *lazyBlob {
	s.mu.Lock()
	defer s.mu.Unlock()
	if list := s.loans[ref]; len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// sendLoan is send for a loan. Each group is checked before it leaves, since two contents
// under one key would give both away.
func (s *Store) sendLoan(w io.Writer, l *lazyBlob, from int64, progress func(int64)) error {
	c, err := l.Open()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := sendLeaves(w, l.leaves); err != nil {
		return err
	}
	r := Decrypt(c, l.key)
	return s.run(pipeline{
		work: func(i int64, b []byte) error {
			err := readSource(r, i, b)
			if err == nil && !checkGroup(l.leaves, i, b) {
				s.forget(l)
				return ErrChanged
			}
			return err
		},
		last: func(i int64, b []byte) error {
			off := i * group
			for part := range slices.Chunk(b, 256<<10) {
				if _, err := w.Write(part); err != nil {
					return err
				}
				off += int64(len(part))
				progress(off)
			}
			return nil
		},
	}, l.Size, from)
}
