// Package messages keeps the large requests and replies of one run of a durable service, as encrypted blobs.
//
// A request stays from its upload until its lease has ended, because a check may need it. A reply stays until its
// caller has it. A Store is safe for concurrent use, and calls only the blob store under its lock.
package messages

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// maxAhead limits the bytes of the requests whose calls have yet to run. A caller has less than that in flight.
const maxAhead = 2 * trace.MaxMessage

// A Store holds the messages of a run. It must be closed.
type Store struct {
	blobs *blob.Store

	mu        sync.Mutex
	changed   chan struct{}   // closed and replaced when a message arrives or an upload ends
	uploading map[upload]int  // the uploads in progress
	ahead     map[uint64]kept // requests whose calls have yet to run, by number
	taken     []kept          // requests that the task has been given, in order
	replies   map[uint64]kept // by number
	isClosed  bool
}

type upload struct {
	number uint64
	digest trace.Digest
}

type kept struct {
	record.Message
	release func()
}

// New returns an empty store.
func New(blobs *blob.Store) *Store {
	return &Store{
		blobs: blobs, changed: make(chan struct{}), uploading: map[upload]int{}, ahead: map[uint64]kept{},
		replies: map[uint64]kept{},
	}
}

// keep holds a message's blob, and has it deleted when nothing else holds it either.
func (s *Store) keep(m record.Message) kept {
	release := s.blobs.Hold(m.Blob.Ref)
	s.blobs.Discard(m.Blob.Ref)
	return kept{m, release}
}

func (s *Store) signalLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// Receive stores the request of a call. It calls open for the request's bytes, unless it refuses them. The call that
// the service needs next is never refused for the size of later ones.
func (s *Store) Receive(
	ctx context.Context, number uint64, d trace.Digest, isNext bool, open func() (io.Reader, error),
) error {
	if !s.beginUpload(upload{number, d}, isNext) {
		return wire.Refuse(wire.Unavailable, "call: the service is busy")
	}
	defer s.endUpload(upload{number, d})
	from, err := open()
	if err != nil {
		return err
	}
	b, err := s.put(ctx, from, d)
	if err != nil {
		return err
	}
	m := s.keep(record.Message{Call: number, Digest: d, Blob: b})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(s.ahead, m)
	return nil
}

func (s *Store) setLocked(all map[uint64]kept, m kept) {
	if replaced, ok := all[m.Call]; ok {
		replaced.release()
	}
	all[m.Call] = m
	if s.isClosed {
		m.release()
	}
	s.signalLocked()
}

// beginUpload registers an upload, and reports false if the waiting requests would then exceed maxAhead. One upload for
// the call that the service needs next is always admitted.
func (s *Store) beginUpload(u upload, isNext bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	bytes := uint64(u.digest.Len())
	for other, n := range s.uploading {
		bytes += uint64(n) * uint64(other.digest.Len())
	}
	for _, m := range s.ahead {
		bytes += m.Blob.Size
	}
	if bytes > maxAhead && (!isNext || s.uploading[u] > 0) {
		return false
	}
	s.uploading[u]++
	return true
}

func (s *Store) endUpload(u upload) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.uploading[u]--; s.uploading[u] == 0 {
		delete(s.uploading, u)
	}
	s.signalLocked()
}

// put encrypts and stores a message, if it has the given digest.
func (s *Store) put(ctx context.Context, from io.Reader, want trace.Digest) (record.Blob, error) {
	var key [32]byte
	rand.Read(key[:])
	plain := &verifier{from: io.LimitReader(from, int64(want.Len())), want: want, got: trace.NewDigester()}
	ref, size, err := s.blobs.PutForReading(ctx, blob.EncryptReader(key, plain))
	if errors.Is(err, blob.ErrFull) {
		err = &wire.Error{Code: wire.Funds, Text: "call: the provider's disk has no room for the request",
			Next: "send it in smaller parts, or submit the service to another node"}
	}
	return record.Blob{Ref: ref, Size: uint64(size), Key: key[:]}, err
}

// A verifier fails at the end of a message that has another digest. It fills each buffer, because large pieces are
// hashed faster.
type verifier struct {
	from io.Reader
	want trace.Digest
	got  *trace.Digester
}

// Read implements io.Reader.
func (v *verifier) Read(p []byte) (int, error) {
	n, err := io.ReadFull(v.from, p)
	v.got.Write(p[:n])
	switch {
	case err != io.EOF && err != io.ErrUnexpectedEOF:
		return n, err
	case v.got.Digest() != v.want:
		return n, errors.New("the request is incomplete, or differs from its digest")
	}
	return n, io.EOF
}

// Take assigns a stored request to the task. If the request is not here, it returns a channel that is closed when that
// may have changed.
func (s *Store) Take(number uint64, d trace.Digest) (missing <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, ok := s.ahead[number]
	if !ok || m.Digest != d {
		return s.changed
	}
	s.taken = append(s.taken, m)
	delete(s.ahead, number)
	return nil
}

// IsUploading reports whether any request is arriving.
func (s *Store) IsUploading() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.uploading) > 0
}

// Request returns the blob of a request that the task has been given.
func (s *Store) Request(d trace.Digest) (record.Blob, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range slices.Backward(s.taken) {
		if m.Digest == d {
			return m.Blob, true
		}
	}
	return record.Blob{}, false
}

// Requests returns the task's requests up to a call.
func (s *Store) Requests(upTo uint64) (list []record.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.taken {
		if m.Call <= upTo {
			list = append(list, m.Message)
		}
	}
	return list
}

// TakenBytes returns the size of the requests that the task has been given.
func (s *Store) TakenBytes() (sum uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.taken {
		sum += m.Blob.Size
	}
	return sum
}

// DropRequests releases the requests up to a call.
func (s *Store) DropRequests(upTo uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for ; n < len(s.taken) && s.taken[n].Call <= upTo; n++ {
		s.taken[n].release()
	}
	s.taken = slices.Delete(s.taken, 0, n)
	dropUpTo(s.ahead, upTo)
}

func dropUpTo(all map[uint64]kept, number uint64) {
	for _, m := range all {
		if m.Call <= number {
			m.release()
			delete(all, m.Call)
		}
	}
}

// AddReply keeps a reply that is in the blob store.
func (s *Store) AddReply(m record.Message) {
	k := s.keep(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(s.replies, k)
}

// Reply returns the blob of a reply. If the reply is not here, it returns a channel like Take.
func (s *Store) Reply(number uint64, d trace.Digest) (_ record.Blob, missing <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m, ok := s.replies[number]; ok && m.Digest == d {
		return m.Blob, nil
	}
	return record.Blob{}, s.changed
}

// HoldReplies returns the replies up to a call, in order. Their blobs stay until release is called.
func (s *Store) HoldReplies(upTo uint64) (list []record.Message, release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var refs []record.Ref
	for _, number := range slices.Sorted(maps.Keys(s.replies)) {
		if number <= upTo {
			m := s.replies[number]
			list, refs = append(list, m.Message), append(refs, m.Blob.Ref)
		}
	}
	return list, s.blobs.Hold(refs...)
}

// DropReplies releases the replies up to a call, which their caller has.
func (s *Store) DropReplies(upTo uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	dropUpTo(s.replies, upTo)
}

// Close releases all messages.
func (s *Store) Close() {
	const all = ^uint64(0)
	s.mu.Lock()
	s.isClosed = true
	s.mu.Unlock()
	s.DropRequests(all)
	s.DropReplies(all)
}
