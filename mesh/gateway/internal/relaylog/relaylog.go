// Package relaylog keeps the messages that a gateway relays to the tasks of an elastic pool, so that these tasks can be
// checked although their traces hold only digests.
//
// A message that goes to several ranks is stored once. The messages are evictable blobs whose keys exist only in
// the log and its Index. All types are safe for concurrent use.
package relaylog

import (
	"errors"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/sandbox/trace"
)

// ErrIncomplete means that a log has outgrown its limit, or that the store has dropped some of it.
var ErrIncomplete = errors.New("the gateway has had no room for the pool's messages")

// chunkSize is the number of bytes of messages that are collected for one blob.
const chunkSize = 4 << 20

// entrySize is what the memory for one relayed message counts against a log's limit, in bytes. It keeps a log of tiny
// messages within a tenth of that limit.
const entrySize = 2 << 10

// A Log holds the messages of one job.
type Log struct {
	store *blob.Store

	mu      sync.Mutex
	room    int64 // bytes; negative once the log has been discarded
	places  map[trace.Digest]place
	chunks  []record.Blob
	pending []byte // the next chunk
	relayed map[record.Ref][]check.Relayed
}

type place struct{ chunk, offset uint32 }

// New returns an empty log that may store the given number of bytes.
func New(store *blob.Store, limit int64) *Log {
	return &Log{store: store, room: limit, places: map[trace.Digest]place{}, relayed: map[record.Ref][]check.Relayed{}}
}

// Sending records a message before it is sent to a lease's task. The caller passes the response to the returned
// function, if one arrives.
func (l *Log) Sending(lease record.Ref, message []byte) (answered func(response []byte)) {
	digest := trace.DigestOf(message)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.room < 0 {
		return func([]byte) {}
	}
	index := len(l.relayed[lease])
	l.relayed[lease] = append(l.relayed[lease], check.Relayed{Request: digest})
	l.addLocked(digest, message)
	return func(response []byte) {
		digest := trace.DigestOf(response)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.room >= 0 {
			l.relayed[lease][index].Response = digest
		}
	}
}

func (l *Log) addLocked(digest trace.Digest, message []byte) {
	l.room -= entrySize
	if _, known := l.places[digest]; !known {
		l.room -= int64(len(message))
		l.places[digest] = place{uint32(len(l.chunks)), uint32(len(l.pending))}
		l.pending = append(l.pending, message...)
	}
	if l.room < 0 {
		l.discardLocked()
	} else if len(l.pending) >= chunkSize {
		l.flushLocked()
	}
}

func (l *Log) flushLocked() {
	chunk, err := blob.PutEncrypted(l.store.PutBytes, l.pending)
	if err != nil {
		l.discardLocked()
		return
	}
	l.chunks = append(l.chunks, chunk)
	l.pending = nil
}

// Discard deletes the log's messages, and makes it ignore further ones.
func (l *Log) Discard() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.discardLocked()
}

func (l *Log) discardLocked() {
	refs := make([]record.Ref, len(l.chunks))
	for i, b := range l.chunks {
		refs[i] = b.Ref
	}
	_, _ = l.store.Erase(refs...) // Without its key, a blob that remains is only a cache entry.
	l.room = -1
	l.places, l.chunks, l.pending, l.relayed = nil, nil, nil, nil
}

// Relayed returns what was exchanged with a lease's task, in order, or ErrIncomplete.
func (l *Log) Relayed(lease record.Ref) ([]check.Relayed, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isCompleteLocked() {
		return nil, ErrIncomplete
	}
	return slices.Clone(l.relayed[lease]), nil
}

// IsComplete reports whether all messages are still there.
func (l *Log) IsComplete() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isCompleteLocked()
}

func (l *Log) isCompleteLocked() bool {
	return l.room >= 0 && !slices.ContainsFunc(l.chunks, func(b record.Blob) bool { return !l.store.Has(b.Ref) })
}

// Message returns the message with a digest.
func (l *Log) Message(digest trace.Digest) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, known := l.places[digest]
	if !known {
		return nil, errors.New("the gateway does not have the message")
	}
	message := make([]byte, digest.Len())
	if int(at.chunk) == len(l.chunks) {
		copy(message, l.pending[at.offset:])
		return message, nil
	}
	chunk := l.chunks[at.chunk]
	stored, err := l.store.Get(chunk.Ref)
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	if n, err := blob.Decrypt(stored, [32]byte(chunk.Key)).ReadAt(message, int64(at.offset)); n < len(message) {
		return nil, err
	}
	return message, nil
}
