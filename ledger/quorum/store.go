package quorum

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"idlemesh/ledger"
)

// A store implements raft.LogStore and raft.StableStore on Pebble. Each call syncs once, however many log entries it
// writes.
type store struct {
	guard *ledger.StoreGuard
	db    *pebble.DB
	// The failed function, if not nil, receives a permanent failure. It must cut raft off from the other keepers.
	failed func(error)
	// The truncated field is set from the deletion of the log's last entry until the next entries are stored.
	truncated atomic.Bool
}

const (
	prefixLog    = 'l' // key prefix of raft log entries, which are keyed by index
	prefixStable = 's' // key prefix of raft's stable state, such as the current term
)

func logKey(i uint64) []byte { return binary.BigEndian.AppendUint64([]byte{prefixLog}, i) }

func openStore(fs vfs.FS, dir string, minFree uint64, log *slog.Logger) (*store, error) {
	s := &store{guard: ledger.NewStoreGuard(fs, dir, minFree, log)}
	var err error
	if s.db, err = s.guard.Open(&pebble.Options{
		FormatMajorVersion: pebble.FormatValueSeparation,
		MemTableSize:       16 << 20, MemTableStopWritesThreshold: 4, CacheSize: 4 << 20, MaxOpenFiles: 64,
	}); err != nil {
		return nil, fmt.Errorf("open the raft log: %w", err)
	}
	if err := s.initIncarnation(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// initIncarnation gives a new store a random ID, which distinguishes it from earlier stores of the same keeper. It
// also forces Pebble to write an SSTable, because a store without one can silently lose synced writes at the end of
// its first WAL.
func (s *store) initIncarnation() error {
	_, err := s.incarnation()
	if !errors.Is(err, errNoValue) {
		return err
	}
	if last, err := s.LastIndex(); err != nil || last > 0 {
		return cmp.Or(err, fmt.Errorf("%w: the raft log has lost its incarnation ID", ledger.ErrCorrupt))
	}
	var id [8]byte
	rand.Read(id[:])
	if err := s.Set([]byte(keyIncarnation), []byte(hex.EncodeToString(id[:]))); err != nil {
		return err
	}
	return s.guard.Run(s.db.Flush)
}

// keyIncarnation is the key of the random ID that distinguishes this store from any earlier store of the same keeper.
const keyIncarnation = "born"

func (s *store) incarnation() (string, error) {
	b, err := s.Get([]byte(keyIncarnation))
	return string(b), err
}

// commit durably writes a batch. On a disk without any space, it waits.
func (s *store) commit(b *pebble.Batch) error {
	if err := s.guard.Run(func() error { return b.Commit(pebble.Sync) }); err != nil {
		if s.failed != nil {
			s.failed(err)
		}
		return err
	}
	return b.Close()
}

// FirstIndex implements raft.LogStore.
func (s *store) FirstIndex() (uint64, error) { return s.boundary((*pebble.Iterator).First) }

// LastIndex implements raft.LogStore.
func (s *store) LastIndex() (uint64, error) { return s.boundary((*pebble.Iterator).Last) }

func (s *store) boundary(seek func(*pebble.Iterator) bool) (i uint64, err error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{prefixLog}, UpperBound: []byte{prefixLog + 1}})
	if err != nil {
		return 0, err
	}
	if seek(it) {
		i = binary.BigEndian.Uint64(it.Key()[1:])
	}
	return i, cmp.Or(it.Error(), it.Close())
}

const logFixed = 8 + 1 + 8 + 4

func encodeLog(l *raft.Log) []byte {
	b := make([]byte, 0, logFixed+len(l.Extensions)+len(l.Data))
	b = binary.BigEndian.AppendUint64(b, l.Term)
	b = append(b, byte(l.Type))
	b = binary.BigEndian.AppendUint64(b, uint64(l.AppendedAt.UnixNano()))
	b = binary.BigEndian.AppendUint32(b, uint32(len(l.Extensions)))
	return append(append(b, l.Extensions...), l.Data...)
}

// decodeLog decodes b into l. The result does not alias b.
func decodeLog(b []byte, l *raft.Log) error {
	if len(b) < logFixed || uint64(binary.BigEndian.Uint32(b[17:])) > uint64(len(b)-logFixed) {
		return fmt.Errorf("%w: malformed raft log entry of %d bytes", ledger.ErrCorrupt, len(b))
	}
	ext := logFixed + int(binary.BigEndian.Uint32(b[17:]))
	l.Term, l.Type = binary.BigEndian.Uint64(b), raft.LogType(b[8])
	l.AppendedAt = time.Unix(0, int64(binary.BigEndian.Uint64(b[9:])))
	l.Extensions, l.Data = append([]byte(nil), b[logFixed:ext]...), append([]byte(nil), b[ext:]...)
	return nil
}

// GetLog implements raft.LogStore.
func (s *store) GetLog(i uint64, l *raft.Log) error {
	v, closer, err := s.db.Get(logKey(i))
	if errors.Is(err, pebble.ErrNotFound) {
		return raft.ErrLogNotFound
	}
	if err != nil {
		return err
	}
	l.Index = i
	return cmp.Or(decodeLog(v, l), closer.Close())
}

// lastCommand returns the raft index of the last batch at or before index i, or zero if that part of the log was
// truncated. Callers use the result to wait until the batch is applied, so zero is safe: truncated batches have been
// applied already.
func (s *store) lastCommand(i uint64) (uint64, error) {
	for ; i > 0; i-- {
		v, closer, err := s.db.Get(logKey(i))
		if errors.Is(err, pebble.ErrNotFound) {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
		command := len(v) >= logFixed && raft.LogType(v[8]) == raft.LogCommand
		if err := closer.Close(); err != nil || command {
			return i, err
		}
	}
	return 0, nil
}

// StoreLog implements raft.LogStore.
func (s *store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore, with one sync. It refuses entries before the disk is completely full, which
// leaves space for raft's terms and votes.
//
// It never refuses the entries that replace a deleted suffix. Raft updates its last index only once they are stored,
// and would otherwise look for the deleted entries until it is restarted.
func (s *store) StoreLogs(logs []*raft.Log) error {
	replacesSuffix := s.truncated.Swap(false)
	if err := s.guard.Writable(); err != nil && s.guard.Failure() == nil && !replacesSuffix {
		return err
	}
	b := s.db.NewBatch()
	for _, l := range logs {
		if err := b.Set(logKey(l.Index), encodeLog(l), nil); err != nil {
			return err
		}
	}
	return s.commit(b)
}

// DeleteRange implements raft.LogStore.
func (s *store) DeleteRange(from, to uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if to >= last {
		s.truncated.Store(true)
	}
	b := s.db.NewBatch()
	if err := b.DeleteRange(logKey(from), logKey(to+1), nil); err != nil {
		return err
	}
	return s.commit(b)
}

func stableKey(k []byte) []byte { return append([]byte{prefixStable}, k...) }

// errNoValue must have exactly this text, because raft compares the error string.
var errNoValue = errors.New("not found")

// Set implements raft.StableStore. Raft panics if it cannot store its term, so Set hides a failure from a raft that has
// been cut off, and can therefore no longer act on the lost value.
func (s *store) Set(k, v []byte) error {
	b := s.db.NewBatch()
	if err := b.Set(stableKey(k), v, nil); err != nil {
		return err
	}
	err := s.commit(b)
	if s.failed == nil {
		return err
	}
	return nil
}

// Get implements raft.StableStore.
func (s *store) Get(k []byte) ([]byte, error) {
	v, closer, err := s.db.Get(stableKey(k))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, errNoValue
	}
	if err != nil {
		return nil, err
	}
	return append([]byte(nil), v...), closer.Close()
}

// SetUint64 implements raft.StableStore.
func (s *store) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

// GetUint64 implements raft.StableStore.
func (s *store) GetUint64(k []byte) (uint64, error) {
	v, err := s.Get(k)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%w: stored integer has %d bytes, want 8", ledger.ErrCorrupt, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

func (s *store) close() error { return s.guard.Close(s.db) }

// cached wraps s in a cache of the newest batches, which the leader reads to replicate them.
func cached(s *store) raft.LogStore {
	c, err := raft.NewLogCache(2*maxAppend, s)
	if err != nil {
		panic(err) // Unreachable: only a non-positive size fails.
	}
	return c
}
