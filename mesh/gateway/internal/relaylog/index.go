package relaylog

import (
	"encoding/binary"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/sandbox/trace"
)

// An Index is the stored form of a log, without its messages. Its tables are packed, because they can have millions of
// rows.
type Index struct {
	Room    int64         `cbor:"1,keyasint"`
	Chunks  []record.Blob `cbor:"2,keyasint"`
	Places  []byte        `cbor:"3,keyasint"` // rows of a digest, a chunk and an offset
	Relayed []byte        `cbor:"4,keyasint"` // rows of a lease, a request and a response
}

const (
	digestSize = len(trace.Digest{})
	refSize    = len(record.Ref{})
	placeRow   = digestSize + 4 + 4
	relayedRow = refSize + 2*digestSize
)

// Index moves the messages that are still in memory to the store, and returns what Open needs to find them all.
func (l *Log) Index() Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > 0 {
		l.flushLocked()
	}
	x := Index{Room: l.room, Chunks: l.chunks}
	for digest, at := range l.places {
		x.Places = append(x.Places, digest[:]...)
		x.Places = binary.BigEndian.AppendUint32(x.Places, at.chunk)
		x.Places = binary.BigEndian.AppendUint32(x.Places, at.offset)
	}
	for lease, list := range l.relayed {
		for _, r := range list {
			x.Relayed = append(x.Relayed, slices.Concat(lease[:], r.Request[:], r.Response[:])...)
		}
	}
	return x
}

// Open returns the log that an index describes.
func Open(store *blob.Store, x Index) *Log {
	l := New(store, x.Room)
	l.chunks = x.Chunks
	for row := x.Places; len(row) >= placeRow; row = row[placeRow:] {
		at := row[digestSize:]
		l.places[trace.Digest(row)] = place{binary.BigEndian.Uint32(at), binary.BigEndian.Uint32(at[4:])}
	}
	for row := x.Relayed; len(row) >= relayedRow; row = row[relayedRow:] {
		lease, digests := record.Ref(row), row[refSize:]
		r := check.Relayed{Request: trace.Digest(digests), Response: trace.Digest(digests[digestSize:])}
		l.relayed[lease] = append(l.relayed[lease], r)
	}
	return l
}
