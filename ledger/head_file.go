package ledger

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
)

// A headFile stores the latest tree head outside Pebble, so that the ledger can detect at startup that Pebble has
// lost acknowledged entries. Pebble treats a flipped bit in its WAL or MANIFEST as the end of the file and reports no
// error.
//
// The head is double-buffered in two checksummed slots, of which one is always synced to disk. Each commit overwrites
// the other slot before the commit is acknowledged. Within headSyncDelay, that slot is synced and the two swap roles.
// The newest head therefore survives a process crash, and at least one valid head survives a power failure or a torn
// write. A slot also contains the last batch of entries, so a store that is one commit behind can be repaired. A
// store that is further behind is rejected.
//
// One case goes undetected: a power failure that also loses a synced WAL commit from the last headSyncDelay. Syncing
// the slot on every commit would close that gap but costs 7 % of throughput for single-entry commits.
type headFile struct {
	fs     vfs.FS
	failed func(error) // called when a background sync fails

	mu    sync.Mutex
	files [2]vfs.File
	next  int  // index of the slot to write next, never the durable slot
	dirty bool // the slot at index next has unsynced data
}

// headSyncDelay is the longest time between a commit and the sync of its head file slot.
const headSyncDelay = 20 * time.Millisecond

// A savedHead is the content of one slot of the head file.
type savedHead struct {
	Mesh   record.Ref    `cbor:"1,keyasint"`
	Before uint64        `cbor:"2,keyasint"` // log size before Batch
	Prior  record.Ref    `cbor:"3,keyasint"` // root hash before Batch
	Size   uint64        `cbor:"4,keyasint"`
	Root   record.Ref    `cbor:"5,keyasint"`
	Time   record.Millis `cbor:"6,keyasint"`           // ledger time of Batch
	Batch  []record.Raw  `cbor:"7,keyasint,omitempty"` // the entries from index Before up to Size
	Mark   uint64        `cbor:"8,keyasint,omitempty"` // the ledger's raft index after Batch
}

const (
	slotMagic      = "idlemesh kept 1\n"
	slotHeaderSize = len(slotMagic) + sha256.Size + 4
	// slotInitialSize is the number of bytes preallocated for each slot. A typical commit then does not grow the
	// file, which saves a file system journal write on each sync.
	slotInitialSize = 64 << 10
	slotMaxSize     = 64 << 20
)

func slotName(fs vfs.FS, dir string, slot int) string {
	return fs.PathJoin(dir, fmt.Sprintf("kept.%d", slot))
}

// readHeadFile returns the newest valid head and its slot, or slot -1 if there is none. A corrupt slot is skipped,
// since the other one remains.
func readHeadFile(fs vfs.FS, dir string) (saved savedHead, slot int, err error) {
	slot = -1
	for i := range 2 {
		b, err := readFile(fs, slotName(fs, dir, i))
		if isNotExist(err) {
			continue
		}
		if err != nil {
			return saved, slot, err
		}
		if h, ok := parseSlot(b); ok && (slot < 0 || h.Size >= saved.Size) {
			saved, slot = h, i
		}
	}
	return saved, slot, nil
}

func parseSlot(b []byte) (h savedHead, ok bool) {
	if len(b) < slotHeaderSize || string(b[:len(slotMagic)]) != slotMagic {
		return h, false
	}
	sum, rest := b[len(slotMagic):len(slotMagic)+sha256.Size], b[slotHeaderSize-4:]
	n := binary.BigEndian.Uint32(rest)
	if uint64(n) > uint64(len(rest)-4) {
		return h, false
	}
	if got := sha256.Sum256(rest[:4+n]); !bytes.Equal(got[:], sum) {
		return h, false
	}
	return h, record.Decode(rest[4:4+n], &h) == nil
}

// openHeadFile opens both slots for writing. The slot parameter is the index of the slot with the newest head, or -1
// if neither slot has a head.
func openHeadFile(fs vfs.FS, dir string, slot int, failed func(error)) (*headFile, error) {
	k := &headFile{fs: fs, failed: failed, next: (slot + 1) % 2}
	for i := range k.files {
		name := slotName(fs, dir, i)
		_, err := fs.Stat(name)
		fresh := isNotExist(err)
		if k.files[i], err = fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified); err != nil {
			return nil, errors.Join(err, k.close())
		}
		if !fresh {
			continue
		}
		if _, err := k.files[i].WriteAt(make([]byte, slotInitialSize), 0); err != nil {
			return nil, errors.Join(err, k.close())
		}
		if err := k.files[i].Sync(); err != nil {
			return nil, errors.Join(err, k.close())
		}
	}
	return k, syncDir(fs, dir)
}

// write writes h to the non-durable slot and schedules a sync within headSyncDelay.
func (k *headFile) write(h savedHead) error {
	body, err := record.Encode(h)
	if err != nil {
		return err
	}
	if len(body) > slotMaxSize {
		return fmt.Errorf("head file record is %d bytes, limit is %d", len(body), slotMaxSize)
	}
	sealed := append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
	sum := sha256.Sum256(sealed)
	b := append(append([]byte(slotMagic), sum[:]...), sealed...)
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, err := k.files[k.next].WriteAt(b, 0); err != nil {
		return err
	}
	if !k.dirty {
		k.dirty = true
		time.AfterFunc(headSyncDelay, func() {
			if err := k.sync(); err != nil {
				k.failed(err)
			}
		})
	}
	return nil
}

// sync makes the last written slot durable and swaps the slots.
func (k *headFile) sync() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.dirty {
		return nil
	}
	k.dirty = false
	if err := k.files[k.next].SyncData(); err != nil {
		return err
	}
	k.next = 1 - k.next
	return nil
}

func (k *headFile) close() error {
	errs := []error{k.sync()}
	for _, f := range k.files {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, slotMaxSize+int64(slotHeaderSize)))
	return b, errors.Join(err, f.Close())
}

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func isNotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }
