package storage

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/packed"
	"idlemesh/mesh/internal/diskmap"
)

const (
	// uploadsDir holds the upload log. Each file is named after the time at which its rows expire.
	uploadsDir = "uploads"
	uploadRow  = 32 + 32 // bytes
	// uploadProofTTL is how long an upload entitles its sender to use the blob in a job, in ms.
	uploadProofTTL = env.Day
)

// An uploadLog records who has sent which blobs in full, which proves that they know the contents. It is written to
// disk because a gateway may restart between an upload and its job, and older clients do not upload again by
// themselves. It is not synced, because losing a row only costs another upload.
type uploadLog struct {
	dir string // empty means that the log is only in memory

	rows *diskmap.Map[grant, record.Millis] // expiry times
	mu   sync.Mutex                         // held while a file is written
}

func openUploadLog(dir string) *uploadLog {
	index := dir
	if dir != "" {
		index += ".index"
	}
	l := &uploadLog{dir: dir, rows: diskmap.New[grant, record.Millis](index)}
	defer l.rows.BulkLoad()()
	for _, until := range l.files() {
		b, _ := os.ReadFile(l.path(until)) // An unreadable file counts as lost.
		for r := packed.Table(b); len(r) >= uploadRow; {
			extend(l.rows, grant{who: r.ID(), blob: r.ID()}, until)
		}
	}
	return l
}

// files returns the expiry times of the log's files.
func (l *uploadLog) files() (hours []record.Millis) {
	files, _ := os.ReadDir(l.dir) // The directory does not exist before the first upload.
	for _, f := range files {
		if until, err := strconv.ParseInt(f.Name(), 10, 64); err == nil {
			hours = append(hours, record.Millis(until))
		}
	}
	return hours
}

func (l *uploadLog) path(until record.Millis) string {
	return filepath.Join(l.dir, strconv.FormatInt(int64(until), 10))
}

// add records uploads. They count until the next restart even if it returns an error.
func (l *uploadLog) add(who record.NodeID, now record.Millis, refs []record.Ref) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	until := (now + uploadProofTTL).WholeHour()
	var rows packed.Table
	for _, ref := range refs {
		extend(l.rows, grant{who, ref}, until)
		rows.PutID(who)
		rows.PutID(ref)
	}
	if l.dir == "" {
		return nil
	}
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(l.path(until), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil { // The new rows replace a row that was cut short by a full disk.
		_, err = f.WriteAt(rows, info.Size()-info.Size()%uploadRow)
	}
	return errors.Join(err, f.Close())
}

func (l *uploadLog) has(who record.NodeID, ref record.Ref) bool {
	_, ok := l.rows.Get(grant{who, ref})
	return ok
}

func (l *uploadLog) expire(now record.Millis) {
	l.rows.DeleteFunc(func(_ grant, until record.Millis) bool { return until < now })
	for _, until := range l.files() {
		if until < now {
			_ = os.Remove(l.path(until)) // The next sweep tries again.
		}
	}
}

// Uploaded records that a peer has sent blobs in full, so that its jobs may use them.
func (s *Service) Uploaded(peer record.NodeID, refs ...record.Ref) {
	if err := s.uploads.add(peer, s.env.Now(), refs); err != nil {
		s.env.Log.Warn("cannot record an upload; it must be repeated after a restart", "err", err)
	}
}

// MayUse reports whether a peer may use a blob without uploading it. That is so if the peer has uploaded the blob
// before, if it may download the blob anyway, or if a job has made the blob public. Any other blob must appear to be
// missing, because knowing a hash grants no access.
func (s *Service) MayUse(peer record.NodeID, ref record.Ref) bool {
	return s.access.mayRead(peer, ref, s.env.Now()) || s.access.mayRead(record.NodeID{}, ref, s.env.Now()) ||
		s.uploads.has(peer, ref)
}

// isForeign reports whether a blob that a provider names as its own work belongs to another tenant's job. A tenant
// could otherwise obtain the blob as an output, through a provider that it controls.
func (s *Service) isForeign(j Job, provider record.NodeID, ref record.Ref) bool {
	return s.claims.onlyOthersClaim(j.Ref(), ref) && !s.MayUse(provider, ref) && !s.MayUse(j.By(), ref)
}
