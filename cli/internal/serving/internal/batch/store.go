// Package batch stores the files and batches of OpenAI's Batch API, and runs the batches.
//
// Each answer is appended to its batch's journal before it is billed, and billing a journal twice has no effect. A
// request is therefore answered and billed once, wherever the process is killed. Every operation names an owner, the
// ID of an API key, and sees only that owner's data. A Store is safe for concurrent use, by one process at a time.
package batch

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/mesh/atomicfile"
)

const (
	// MaxFileBytes limits an uploaded file.
	MaxFileBytes = 200 << 20
	// Retention is how long files and finished batches are kept, at most.
	Retention = 30 * 24 * time.Hour

	maxOwnerBytes = 4 << 30
	maxOwnerItems = 10_000 // files, and batches
	maxUnfinished = 32
)

// These errors explain why an operation is refused.
var (
	ErrNotFound = errors.New("no such file or batch")
	ErrQuota    = errors.New("the API key has reached a limit")
	ErrConflict = errors.New("the operation is not possible now")
)

// Config configures a Store. All fields are required.
type Config struct {
	Dir   string
	Keys  apikey.Store
	Meter *apikey.Meter
	// Execute answers one request. It passes the cost of its work to charge, and stops if that fails. If it returns an
	// error, the request is tried again and the work is not billed.
	Execute func(ctx context.Context, key apikey.Key, r Request, charge func(apikey.Picocredits) error) (Answer, error)
	// Concurrency returns how many requests of a batch run at once on a model.
	Concurrency func(model string) int
	Log         *slog.Logger
}

// A File describes an uploaded input or the results of a batch. Its JSON is also its stored format.
type File struct {
	ID      string `json:"id"`
	Owner   string `json:"owner,omitempty"`
	Name    string `json:"filename"`
	Purpose string `json:"purpose"`
	Bytes   int64  `json:"bytes"`
	Created int64  `json:"created_at"`
	Expires int64  `json:"expires_at"`
}

// A Store holds the files and batches in a directory.
type Store struct {
	cfg  Config
	wake chan struct{}

	mu        sync.Mutex
	files     map[string]File
	batches   map[string]*Batch
	cancel    map[string]context.CancelCauseFunc // of the batches that are running
	uploading map[string]int64                   // bytes reserved for each owner's uploads in progress
	lastTime  int64                              // in the latest ID
}

const (
	metadataFile = ".json"
	dataFile     = ".data"
	journalFile  = ".journal"
)

// Open reads a store, which need not exist yet. Call Run to process its batches.
func Open(c Config) (*Store, error) {
	s := &Store{
		cfg: c, wake: make(chan struct{}, 1), files: map[string]File{}, batches: map[string]*Batch{},
		cancel: map[string]context.CancelCauseFunc{}, uploading: map[string]int64{},
	}
	entries, err := os.ReadDir(c.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, e := range slices.Backward(entries) { // A batch then comes before its journal.
		if err := s.load(e.Name()); err != nil {
			c.Log.Warn("skipping a damaged file or batch", "file", filepath.Join(c.Dir, e.Name()), "why", err)
		}
	}
	return s, nil
}

func (s *Store) load(name string) error {
	kind := filepath.Ext(name)
	id := name[:len(name)-len(kind)]
	if _, err := os.Stat(s.path(id, metadataFile)); kind == dataFile && errors.Is(err, os.ErrNotExist) {
		return os.Remove(s.path(id, dataFile)) // An upload or a deletion was interrupted.
	} else if b := s.batches[id]; kind == journalFile && b != nil && b.finished() {
		return os.Remove(s.path(id, journalFile))
	} else if kind != metadataFile {
		return nil
	}
	text, err := os.ReadFile(s.path(id, metadataFile))
	var f File
	var b Batch
	switch err = cmp.Or(err, json.Unmarshal(text, &f), json.Unmarshal(text, &b)); {
	case err != nil || f.ID != id:
		return cmp.Or(err, errors.New("its ID differs from its name"))
	case b.Status != "":
		s.batches[id] = &b
	default:
		s.files[id] = f
	}
	return nil
}

func (s *Store) path(id, kind string) string { return filepath.Join(s.cfg.Dir, id+kind) }

func (s *Store) save(id string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(s.path(id, metadataFile), text)
}

// newID returns a random ID that sorts after all earlier ones with its prefix.
func (s *Store) newID(prefix string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastTime = max(s.lastTime+1, time.Now().UnixMicro())
	return fmt.Sprintf("%s%014x%s", prefix, s.lastTime, rand.Text()[:12])
}

// checkQuotaLocked fails if an owner has no room for more files.
func (s *Store) checkQuotaLocked(owner string) error {
	size, count := s.uploading[owner], 0
	for _, f := range s.files {
		if f.Owner == owner {
			size, count = size+f.Bytes, count+1
		}
	}
	if size >= maxOwnerBytes || count >= maxOwnerItems {
		return fmt.Errorf("%w of %d GiB or %d files; delete some files", ErrQuota, maxOwnerBytes>>30, maxOwnerItems)
	}
	return nil
}

// writeData stores the content of a file and returns its size.
func (s *Store) writeData(id string, write func(io.Writer) error) (int64, error) {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return 0, err
	}
	f, err := os.OpenFile(s.path(id, dataFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, err
	}
	err = write(f)
	size, seekErr := f.Seek(0, io.SeekCurrent)
	if err = cmp.Or(err, seekErr, f.Sync(), f.Close()); err != nil {
		os.Remove(f.Name())
	}
	return size, err
}

// Upload stores the input of a batch. The receive function writes the content, of up to MaxFileBytes, and returns the
// file's name and how long to keep it.
func (s *Store) Upload(
	owner string, receive func(io.Writer) (name string, keep time.Duration, err error),
) (File, error) {
	id := s.newID("file-")
	f := File{ID: id, Owner: owner, Purpose: "batch", Created: timeOf(id)}
	s.mu.Lock()
	err := s.checkQuotaLocked(owner)
	s.uploading[owner] += MaxFileBytes
	s.mu.Unlock()
	if err == nil {
		f.Bytes, err = s.writeData(f.ID, func(w io.Writer) (err error) {
			var keep time.Duration
			f.Name, keep, err = receive(w)
			f.Expires = f.Created + int64(keep.Seconds())
			return err
		})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.uploading[owner] -= MaxFileBytes
	if err != nil {
		return f, err
	}
	return f, s.addFileLocked(f)
}

func (s *Store) addFileLocked(f File) error {
	err := s.save(f.ID, f)
	if err == nil {
		s.files[f.ID] = f
	}
	return err
}

// File returns one file of an owner.
func (s *Store) File(owner, id string) (File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fileLocked(owner, id)
}

func (s *Store) fileLocked(owner, id string) (File, error) {
	if f, ok := s.files[id]; ok && f.Owner == owner {
		return f, nil
	}
	return File{}, ErrNotFound
}

// Content opens one file of an owner.
func (s *Store) Content(owner, id string) (*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := s.fileLocked(owner, id); err != nil {
		return nil, err
	}
	return os.Open(s.path(id, dataFile))
}

// Files returns an owner's files, the newest first.
func (s *Store) Files(owner string) (all []File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if f.Owner == owner {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, NewestFirst)
	return all
}

// NewestFirst is the order of Store.Files.
func NewestFirst(a, b File) int {
	return cmp.Or(cmp.Compare(b.Created, a.Created), cmp.Compare(b.ID, a.ID))
}

// Cursor returns the fields that place a file in the order NewestFirst, even if the file has been deleted. It reports
// false if id is not a file ID.
func (s *Store) Cursor(owner, id string) (File, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f, ok := s.files[id]; ok && f.Owner == owner {
		return f, true
	}
	for _, b := range s.batches {
		if b.Owner == owner && (b.Output == id || b.Errors == id) {
			return File{ID: id, Created: b.Ended}, true
		}
	}
	return File{ID: id, Created: timeOf(id)}, timeOf(id) > 0
}

// timeOf returns the Unix time in a file ID from newID, or zero.
func timeOf(fileID string) int64 {
	var micros int64
	_, _ = fmt.Sscanf(fileID, "file-%14x", &micros) // Any other text leaves the zero.
	return micros / 1e6
}

// Delete removes a file, unless an unfinished batch reads it.
func (s *Store) Delete(owner, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.deleteLocked(owner, id)
}

func (s *Store) deleteLocked(owner, id string) error {
	if _, err := s.fileLocked(owner, id); err != nil {
		return err
	}
	for _, b := range s.batches {
		if b.Input == id && !b.finished() {
			return fmt.Errorf("%w: batch %s is reading the file; cancel it first", ErrConflict, b.ID)
		}
	}
	if err := os.Remove(s.path(id, metadataFile)); err != nil {
		return err
	}
	delete(s.files, id)
	os.Remove(s.path(id, dataFile)) // If this fails, the next Open removes it.
	return nil
}

// expire removes what is past its retention. Whatever cannot be removed now is tried again next time.
func (s *Store) expire(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, f := range s.files {
		if f.Expires <= now.Unix() {
			_ = s.deleteLocked(f.Owner, id)
		}
	}
	for id, b := range s.batches {
		if b.finished() && now.Sub(time.Unix(b.Created, 0)) > Retention && os.Remove(s.path(id, metadataFile)) == nil {
			delete(s.batches, id)
		}
	}
}
