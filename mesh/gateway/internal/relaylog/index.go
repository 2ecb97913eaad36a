package relaylog

import (
	"encoding/binary"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/sandbox/trace"
)

// An Index is the state of a log before its journal begins. Only earlier releases, which had no journal, have stored
// one with messages. Its tables are packed, because they can have millions of rows.
type Index struct {
	Room    int64         `cbor:"1,keyasint"` // bytes that the log may still store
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

// fromIndex returns the log that an index describes.
func fromIndex(store *blob.Store, x Index) *Log {
	l := &Log{
		store: store, room: x.Room, chunks: slices.Clone(x.Chunks),
		places: map[trace.Digest]place{}, relayed: map[record.Ref][]check.Relayed{},
	}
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
