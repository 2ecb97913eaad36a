package ledger

import (
	"encoding/binary"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
)

// Consistency returns the proof that the log at the older size is a prefix of the log at the newer size. The log must
// have reached both sizes.
func (l *Ledger) Consistency(older, newer uint64) ([]record.Ref, error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	if size := l.UnsignedHead().Size; older > newer || newer > size {
		return nil, fmt.Errorf("%w: no consistency proof from size %d to %d in a log of %d entries",
			ErrNotFound, older, newer, size)
	}
	if older == 0 || older == newer {
		return nil, nil
	}
	path, err := tlog.ProveTree(int64(newer), int64(older), l.view())
	if err != nil {
		return nil, l.guard.checkRead(err)
	}
	out := make([]record.Ref, len(path))
	for i, h := range path {
		out[i] = record.Ref(h)
	}
	return out, nil
}

// tileHeight is the tile height that C2SP tlog-tiles specifies. A full tile has 256 hashes.
const tileHeight = 8

// Tile returns a tile of Merkle tree hashes in the C2SP tlog-tiles format. The level and index select the tile, and
// the width is the number of hashes to return. All of those hashes must exist. The ledger has no HTTP server, but
// `meshctl ledger tile` can export tiles for a separate server to publish.
func (l *Ledger) Tile(level int, index uint64, width int) ([]byte, error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	size := l.UnsignedHead().Size
	if level < 0 || level > 7 || width < 1 || width > 1<<tileHeight || index > size ||
		index<<tileHeight+uint64(width) > size>>(level*tileHeight) {
		return nil, fmt.Errorf("%w: tile %d/%d with %d hashes does not exist in a log of %d entries",
			ErrNotFound, level, index, width, size)
	}
	b, err := tlog.ReadTileData(tlog.Tile{H: tileHeight, L: level, N: int64(index), W: width}, l.view())
	return b, l.guard.checkRead(err)
}

// Bundle returns a C2SP entry bundle that starts at entry 256·index. The width parameter is the number of leaves.
// Each leaf is prefixed with its two-byte length.
func (l *Ledger) Bundle(index uint64, width int) ([]byte, error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	size := l.UnsignedHead().Size
	if width < 1 || width > 1<<tileHeight || index > size || index<<tileHeight+uint64(width) > size {
		return nil, fmt.Errorf("%w: bundle %d with %d entries does not exist in a log of %d entries",
			ErrNotFound, index, width, size)
	}
	out, err := l.bundle(index, width)
	return out, l.guard.checkRead(err)
}

func (l *Ledger) bundle(index uint64, width int) (out []byte, err error) {
	first := index << tileHeight
	err = l.view().eachLeaf(l.db, indexRange{first, first + uint64(width)}, func(_ uint64, leaf []byte) error {
		out = append(binary.BigEndian.AppendUint16(out, uint16(len(leaf))), leaf...)
		return nil
	})
	return out, err
}
