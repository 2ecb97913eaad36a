package blob

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// A segment file consists of a header (magic and random salt) followed by records. The salt is part of every record's
// checksum, so blob contents cannot be mistaken for a record when a scan resynchronises after corruption.
const (
	segMagic      = "idmblob1"
	segHeaderSize = len(segMagic) + 16
	segSize       = 64 << 20 // size at which a new segment is started
	recHeaderSize = 56
	recMagic      = "rec"
	kindBlob      = 'B'
	kindPin       = 'P'
	checkBytes    = 8
)

// A segRecord is one record in a segment: either a small blob with an optional pin, or just a pin.
type segRecord struct {
	ref   record.Ref
	until record.Millis
	pin   bool
	data  []byte
}

func (r segRecord) size() int64 { return recHeaderSize + int64(len(r.data)) }

// appendTo encodes the record as kind, magic, length, pin expiry, ref, checksum and data. The checksum covers only
// the header; the data is verified against the ref when it is read.
func (r segRecord) appendTo(b []byte, salt []byte) []byte {
	start, kind := len(b), byte(kindBlob)
	if r.pin {
		kind = kindPin
	}
	b = append(append(b, kind), recMagic...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(r.data)))
	b = binary.BigEndian.AppendUint64(b, uint64(r.until))
	b = append(b, r.ref[:]...)
	sum := checksum(salt, b[start:])
	return append(append(b, sum[:]...), r.data...)
}

func checksum(salt, head []byte) [checkBytes]byte {
	var b [16 + recHeaderSize]byte
	n := copy(b[:], salt)
	n += copy(b[n:], head)
	sum := sha256.Sum256(b[:n])
	return [checkBytes]byte(sum[:])
}

// parseHeader decodes a record header and returns the length of the data that follows.
func parseHeader(salt, b []byte) (r segRecord, n int, ok bool) {
	if string(b[1:4]) != recMagic || b[0] != kindBlob && b[0] != kindPin {
		return segRecord{}, 0, false
	}
	r.pin = b[0] == kindPin
	length := binary.BigEndian.Uint32(b[4:])
	r.until = record.Millis(binary.BigEndian.Uint64(b[8:]))
	copy(r.ref[:], b[16:])
	sum := checksum(salt, b[:recHeaderSize-checkBytes])
	if length > maxSmallBlob || !bytes.Equal(sum[:], b[recHeaderSize-checkBytes:recHeaderSize]) {
		return segRecord{}, 0, false
	}
	return r, int(length), true
}

// scan reads a segment of the given size and passes every record's header, data offset and data length to the
// callback. It skips corrupt bytes and returns the offset at which the last complete record ends.
func scan(f io.Reader, size int64, each func(r segRecord, off, n int64)) (salt []byte, end int64, err error) {
	br := bufio.NewReaderSize(f, 256<<10)
	head := make([]byte, segHeaderSize)
	if _, err := io.ReadFull(br, head); err != nil || string(head[:len(segMagic)]) != segMagic {
		return nil, 0, errors.Join(errors.New("not a blob segment file"), err)
	}
	salt, end = head[len(segMagic):], int64(segHeaderSize)
	for pos := end; ; {
		b, err := br.Peek(recHeaderSize)
		if err != nil {
			if err == io.EOF {
				err = nil
			}
			return salt, end, err
		}
		r, n, ok := parseHeader(salt, b)
		step := recHeaderSize + n
		if ok = ok && pos+int64(step) <= size; !ok {
			step = max(1, len(b)-len(bytes.TrimLeft(b, "\x00"))) // Erased records leave long runs of zeros.
		}
		if _, err := br.Discard(step); err != nil {
			return salt, end, nil
		}
		if ok {
			each(r, pos+recHeaderSize, int64(n))
			end = pos + int64(step)
		}
		pos += int64(step)
	}
}

// A segment is an open segment file. Readers hold a read lock on its inUse mutex.
type segment struct {
	inUse     sync.RWMutex
	f         *os.File
	id        uint32
	salt      []byte
	size      int64        // file size in bytes; guarded by journal.io while the segment is active
	live      int64        // bytes in records that are still needed; guarded by Store.mu
	unindexed atomic.Int64 // records that are written but not yet in the index
}

// A journal appends records to segments with group commit: concurrent callers share one write and one sync.
type journal struct {
	dir   string
	write func(f *os.File, b []byte, off int64) (int, error) // WriteAt; tests replace it to simulate a full disk
	sync  func(f *os.File) error

	mu   sync.Mutex
	next *batch // batch that is still collecting records
	all  map[uint32]*segment

	io     sync.Mutex
	active *segment
	last   uint32 // highest segment ID assigned
}

type batch struct {
	recs []segRecord
	sync bool
	done chan struct{}

	// The following fields are set before done is closed.
	seg  *segment
	offs []int64 // file offset of each record's data
	err  error
}

// append writes the records and syncs them if durable is set. The first caller to join a batch becomes its leader and
// writes it as soon as the previous write ends. append returns the batch and the index of the caller's first record
// in it.
func (j *journal) append(recs []segRecord, durable bool) (*batch, int) {
	j.mu.Lock()
	b := j.next
	lead := b == nil
	if lead {
		b = &batch{done: make(chan struct{})}
		j.next = b
	}
	at := len(b.recs)
	b.recs = append(b.recs, recs...)
	b.sync = b.sync || durable
	j.mu.Unlock()
	if !lead {
		<-b.done
		return b, at
	}
	j.io.Lock()
	defer j.io.Unlock()
	j.mu.Lock()
	j.next = nil
	j.mu.Unlock()
	b.err = j.commitLocked(b)
	close(b.done)
	return b, at
}

func (j *journal) commitLocked(b *batch) error {
	if j.active == nil || j.active.size >= segSize {
		if err := j.rollLocked(); err != nil {
			return err
		}
	}
	seg := j.active
	b.seg, b.offs = seg, make([]int64, len(b.recs))
	var n int64
	for _, r := range b.recs {
		n += r.size()
	}
	buf := make([]byte, 0, n)
	for i, r := range b.recs {
		b.offs[i] = seg.size + int64(len(buf)) + recHeaderSize
		buf = r.appendTo(buf, seg.salt)
	}
	if _, err := j.write(seg.f, buf, seg.size); err != nil {
		return errors.Join(err, seg.f.Truncate(seg.size))
	}
	if b.sync {
		if err := j.sync(seg.f); err != nil {
			// After a failed sync the file's contents are unknown, so never append to this segment again.
			seg.size += n
			j.active = nil
			return err
		}
	}
	seg.size += n
	seg.unindexed.Add(int64(len(b.recs)))
	return nil
}

// rollLocked syncs the current segment and starts a new one. The old segment must be synced now: Pin promises that a
// blob is durable, but syncs only the newest segment.
func (j *journal) rollLocked() error {
	if j.active != nil {
		if err := j.sync(j.active.f); err != nil {
			return err
		}
		j.active = nil
	}
	seg := &segment{id: j.last + 1, salt: make([]byte, 16), size: int64(segHeaderSize)}
	rand.Read(seg.salt)
	f, err := os.OpenFile(j.path(seg.id), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	seg.f = f
	_, err = j.write(f, append([]byte(segMagic), seg.salt...), 0)
	if err = errors.Join(err, atomicfile.SyncDir(j.dir)); err != nil {
		f.Close()
		remove(f.Name())
		return err
	}
	j.last++
	j.active = seg
	j.mu.Lock()
	j.all[seg.id] = seg
	j.mu.Unlock()
	return nil
}

func (j *journal) path(id uint32) string { return filepath.Join(j.dir, fmt.Sprintf("%08d.seg", id)) }

func (j *journal) close() error {
	var err error
	if j.active != nil {
		err = j.sync(j.active.f)
	}
	for _, seg := range j.all {
		err = errors.Join(err, seg.f.Close())
	}
	return err
}
