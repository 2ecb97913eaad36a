// Package relaylog keeps the messages that a gateway relays to the tasks of an elastic pool, so that these tasks can be
// checked although their traces hold only digests.
//
// A message that goes to several ranks is stored once. The messages are evictable blobs whose keys exist only in
// the log and its Journal, with which it outlasts a crash. All types are safe for concurrent use.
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

const (
	// chunkSize is the number of bytes of messages that are collected for one blob. Until then they are in the journal.
	chunkSize = 4 << 20
	// maxJournaled is the size in bytes from which a message goes to the store at once, so that it is written only once.
	maxJournaled = 64 << 10
	// maxPending is the most bytes of messages that wait in memory while the store fails.
	maxPending = 16 * chunkSize
)

// entrySize is what the memory for one relayed message counts against a log's limit, in bytes. It keeps a log of tiny
// messages within a tenth of that limit.
const entrySize = 2 << 10

// A Log holds the messages of one job.
type Log struct {
	store *blob.Store

	mu      sync.Mutex
	journal *Journal // nil if the log does not outlast this process
	room    int64    // bytes; negative once the log has been discarded
	places  map[trace.Digest]place
	chunks  []record.Blob
	pending []byte // the next chunk
	relayed map[record.Ref][]check.Relayed
}

type place struct{ chunk, offset uint32 }

// Open returns the log that an index and the journal after it describe. A log whose journal is missing or damaged is
// incomplete, because a part of it would make an honest trace look wrong. A nil journal keeps the log in memory.
func Open(store *blob.Store, x Index, j *Journal) *Log {
	l := fromIndex(store, x)
	l.journal = j
	if j != nil && j.replay(l.applyLocked) != nil {
		l.discardLocked()
	}
	return l
}

// Sending records a message that is about to be sent to a lease's task, and syncs the journal if the log has one. The
// caller passes the task's response, if one arrives, to the returned function. The response reaches the disk with the
// next message, before that message is sent. If the log has no room for a message, Sending discards the whole log.
func (l *Log) Sending(lease record.Ref, message []byte) (answered func(response []byte)) {
	e := entry{Lease: lease, Request: trace.DigestOf(message)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.places[e.Request]; !known {
		e.Message = message
	}
	if l.room < entrySize+int64(len(e.Message)) || len(l.pending) > maxPending {
		l.discardLocked()
		return func([]byte) {}
	}
	if len(e.Message) >= maxJournaled || len(l.pending) >= chunkSize {
		if chunk, err := l.putChunk(slices.Concat(l.pending, e.Message)); err == nil {
			e.Chunk, e.Message = chunk, nil
		}
	}
	index := len(l.relayed[lease])
	l.commitLocked(e)
	return func(response []byte) {
		e := entry{Lease: lease, Response: trace.DigestOf(response), Index: index}
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.room >= 0 {
			l.commitLocked(e)
		}
	}
}

// Flush moves the messages that are still in memory to the store, if that works.
func (l *Log) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) == 0 {
		return
	}
	if chunk, err := l.putChunk(l.pending); err == nil {
		l.commitLocked(entry{Chunk: chunk})
	}
}

func (l *Log) putChunk(messages []byte) (*record.Blob, error) {
	chunk, err := blob.PutEncrypted(l.store.PutBytes, messages)
	return &chunk, err
}

// commitLocked journals and applies an entry. If the journal fails, the log lasts only until a restart.
func (l *Log) commitLocked(e entry) {
	if l.journal != nil && l.journal.append(e) != nil {
		l.journal.remove()
		l.journal = nil
	}
	l.applyLocked(e)
}

// applyLocked applies a journal entry to the log in memory. The entry records a response, or a message to a lease, or
// that the pending messages have moved to a chunk in the store.
func (l *Log) applyLocked(e entry) {
	if e.isResponse() {
		l.relayed[e.Lease][e.Index].Response = e.Response
		return
	}
	if e.Lease != (record.Ref{}) {
		l.relayed[e.Lease] = append(l.relayed[e.Lease], check.Relayed{Request: e.Request})
		l.room -= entrySize
		if _, known := l.places[e.Request]; !known {
			l.room -= int64(e.Request.Len())
			l.places[e.Request] = place{uint32(len(l.chunks)), uint32(len(l.pending))}
			l.pending = append(l.pending, e.Message...)
		}
	}
	if e.Chunk != nil {
		l.chunks = append(l.chunks, *e.Chunk)
		l.pending = nil
	}
}

// Discard deletes the log's messages, and makes it ignore further ones.
func (l *Log) Discard() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.discardLocked()
}

// discardLocked deletes the log's journal and messages. The log records nothing afterwards.
func (l *Log) discardLocked() {
	if l.journal != nil {
		l.journal.remove()
		l.journal = nil
	}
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
