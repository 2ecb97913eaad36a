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

// A Source is content stored outside the blob store, such as a tenant's file.
type Source struct {
	Size int64 // size in bytes
	// Stamp may identify content that cannot change, which then is hashed only once. Without a Stamp, the content is
	// read every time. A file's size and times are no Stamp, because a write through a mapping can leave them unchanged.
	Stamp string
	// Open is called for each pass over the content. Close may return ErrChanged.
	Open func() (Content, error)
}

// Content is an opened Source. It must support concurrent ReadAt calls.
type Content interface {
	io.ReaderAt
	io.Closer
}

// ErrChanged is returned when a Source's content changes after or during hashing.
var ErrChanged = errors.New("the file changed while it was being read")

// A lazyBlob is a blob that is not stored, but is encrypted from its source each time it is pushed.
type lazyBlob struct {
	Source
	key      []byte // nil if the blob is not encrypted
	leaves   []leaf
	cacheKey record.Ref // name of the hashCache file
}

// Lend makes src available to Push until Return is called, without copying it into the store. It returns the blob
// that describes src encrypted with its ContentKey. If the progress callback is not nil, it receives byte counts up
// to src.Size while src is hashed.
func (s *Store) Lend(ctx context.Context, secret []byte, src Source, progress func(int64)) (record.Blob, error) {
	return s.lend(ctx, append([]byte{}, secret...), src, progress)
}

// LendPlain is like Lend, but does not encrypt. The blob's name is then the same for everyone who has the content.
func (s *Store) LendPlain(ctx context.Context, src Source, progress func(int64)) (record.Blob, error) {
	return s.lend(ctx, nil, src, progress)
}

// The lend method encrypts unless the secret is nil.
func (s *Store) lend(ctx context.Context, secret []byte, src Source, progress func(int64)) (record.Blob, error) {
	if progress == nil {
		progress = noProgress
	}
	l := &lazyBlob{Source: src}
	m, err := s.hashesOf(ctx, secret, l, progress)
	if err != nil {
		return record.Blob{}, err
	}
	l.leaves = m.Leaves
	if secret != nil {
		key := ContentKey(secret, m.Plain)
		l.key = key[:]
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loans[m.Ref] = append(s.loans[m.Ref], l)
	return record.Blob{Ref: m.Ref, Size: uint64(src.Size), Key: l.key}, nil
}

// hashesOf hashes the plaintext, which determines the key, and then the ciphertext, which gives the blob's name. The
// cache saves the second pass for a plaintext that it knows, and both for a Stamp. With a nil secret there is no
// ciphertext.
func (s *Store) hashesOf(
	ctx context.Context, secret []byte, l *lazyBlob, progress func(int64),
) (m hashCache, err error) {
	src := l.Source
	lookUp := func(identity string) (hashCache, bool) {
		l.cacheKey = Sum(fmt.Appendf(nil, "%t %x %d %s", secret == nil, secret, src.Size, identity))
		return s.loadHashes(l)
	}
	if src.Stamp != "" {
		if cached, ok := lookUp("stamp " + src.Stamp); ok {
			return cached, nil
		}
	}
	c, err := src.Open()
	if err != nil {
		return m, err
	}
	isNew := src.Stamp != ""
	defer func() {
		if err = cmp.Or(err, c.Close()); err == nil && isNew {
			s.saveHashes(l, m)
		}
	}()
	m.Leaves = make([]leaf, groupsOf(src.Size))
	hash := func(r io.ReaderAt, done int64) error {
		return s.runPipeline(pipeline{
			work: func(i int64, b []byte) error {
				err := readSource(r, i, b)
				m.Leaves[i] = leafOf(len(m.Leaves), i, b)
				return err
			},
			last: func(i int64, b []byte) error {
				progress((done + i*groupBytes + int64(len(b))) / 2)
				return ctx.Err()
			},
		}, src.Size, 0)
	}
	if err := hash(c, 0); err != nil {
		return m, err
	}
	m.Plain = root(m.Leaves)
	if secret == nil {
		m.Ref = m.Plain
		progress(src.Size)
		return m, nil
	}
	if src.Stamp == "" {
		if cached, ok := lookUp("content " + m.Plain.String()); ok {
			progress(src.Size)
			return cached, nil
		}
	}
	isNew = true
	// Decrypt is used to encrypt here, because encryption and decryption are the same operation in CTR mode.
	err = hash(Decrypt(unchangedContent{c, slices.Clone(m.Leaves)}, ContentKey(secret, m.Plain)), src.Size)
	m.Ref = root(m.Leaves)
	return m, err
}

// An unchangedContent fails for a group that no longer has its hash. Otherwise the cache would keep one content's
// ciphertext under another's plaintext hash. Each read must be one whole group.
type unchangedContent struct {
	io.ReaderAt
	leaves []leaf
}

func (c unchangedContent) ReadAt(b []byte, offset int64) (int, error) {
	n, err := c.ReaderAt.ReadAt(b, offset)
	if n == len(b) && !checkGroup(c.leaves, offset/groupBytes, b) {
		return 0, ErrChanged
	}
	return n, err
}

func readSource(r io.ReaderAt, i int64, b []byte) error {
	switch n, err := r.ReadAt(b, i*groupBytes); {
	case n == len(b):
		return nil
	case err == io.EOF:
		return ErrChanged
	default:
		return err
	}
}

// Return undoes one Lend call for each of the blobs.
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

// sendLoan encrypts and sends a blob that was registered with Lend. It checks each 1 MiB group against its hash
// before sending it. If the source had changed, two plaintexts would be sent under the same keystream, which would
// expose both.
func (s *Store) sendLoan(w io.Writer, l *lazyBlob, from int64, progress func(int64)) error {
	c, err := l.Open()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := sendLeaves(w, l.leaves); err != nil {
		return err
	}
	var r io.ReaderAt = c
	if l.key != nil {
		r = Decrypt(c, [32]byte(l.key))
	}
	return s.runPipeline(pipeline{
		work: func(i int64, b []byte) error {
			err := readSource(r, i, b)
			if err == nil && !checkGroup(l.leaves, i, b) {
				s.deleteHashes(l)
				return ErrChanged
			}
			return err
		},
		last: func(i int64, b []byte) error {
			off := i * groupBytes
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
