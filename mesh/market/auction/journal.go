package auction

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

const (
	// Retention is how long a journal keeps records.
	Retention = 30 * 24 * time.Hour

	maxJournal = 4 << 30 // total size in bytes; the oldest files are deleted first
	maxRecord  = 3 << 20 // size in bytes; a record must fit in one RPC message
	hourFile   = "2006-01-02T15"
)

// A Journal stores records in a directory, with one file per hour and one line per record. Each line starts with the
// short IDs of its job and nodes. Files are not synced, because no payment depends on them. A Journal is safe for
// concurrent use. If Dir is empty, it stores nothing.
type Journal struct {
	Dir string

	mu   sync.Mutex // serialises writers
	file *os.File   // file written last, or nil
	hour string     // name of that file
}

// Add appends a record.
func (j *Journal) Add(r Record) error {
	if j.Dir == "" {
		return nil
	}
	b, err := record.Encode(r)
	if err != nil || len(b) > maxRecord {
		return errors.Join(err, errors.New("cannot store auction record"))
	}
	// The newline comes first, so that a torn write does not corrupt the next line.
	line := []byte("\n" + r.Job.JobID())
	for _, id := range r.nodes() {
		line = append(append(line, ' '), id.Short()...)
	}
	line = base64.StdEncoding.AppendEncode(append(line, '\t'), b)
	j.mu.Lock()
	defer j.mu.Unlock()
	if hour := hourOf(r.Time); j.file == nil || hour != j.hour {
		if err := errors.Join(j.closeLocked(), os.MkdirAll(j.Dir, 0o700)); err != nil {
			return err
		}
		if j.file, err = os.OpenFile(filepath.Join(j.Dir, hour), os.O_WRONLY|os.O_APPEND|os.O_CREATE,
			0o600); err != nil {
			return err
		}
		j.hour = hour
	}
	_, err = j.file.Write(line)
	return err
}

// Close closes the file that Add keeps open. A later Add opens it again.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.closeLocked()
}

func (j *Journal) closeLocked() (err error) {
	if j.file != nil {
		err, j.file = j.file.Close(), nil
	}
	return err
}

func hourOf(t record.Millis) string { return t.Time().UTC().Format(hourFile) }

// Find yields the records in the time window that mention the given short job or node ID, oldest first.
func (j *Journal) Find(ctx context.Context, name string, in record.Window) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		files, _ := os.ReadDir(j.Dir) // the directory does not exist before the first record
		for _, file := range files {
			if file.Name() < hourOf(in.From) || file.Name() > hourOf(in.Until) {
				continue
			}
			f, err := os.Open(filepath.Join(j.Dir, file.Name()))
			if err != nil {
				continue // Expire has just deleted the file
			}
			more := scan(ctx, f, []byte(name), func(r Record, err error) bool {
				return err == nil && !in.Has(r.Time) || yield(r, err)
			})
			f.Close()
			if !more {
				return
			}
		}
	}
}

func scan(ctx context.Context, from io.Reader, name []byte, yield func(Record, error) bool) (more bool) {
	lines := bufio.NewScanner(from)
	lines.Buffer(make([]byte, 64<<10), 2*maxRecord)
	for ctx.Err() == nil && lines.Scan() {
		names, text, _ := bytes.Cut(lines.Bytes(), []byte{'\t'})
		if !bytes.Contains(names, name) {
			continue
		}
		var r Record
		if b, err := base64.StdEncoding.AppendDecode(nil, text); err == nil &&
			record.Decode(b, &r) == nil && !yield(r, nil) {
			return false
		}
	}
	err := errors.Join(ctx.Err(), lines.Err())
	if err != nil {
		yield(Record{}, err)
	}
	return err == nil
}

// Expire deletes the hourly files that exceed the retention time or the size limit.
func (j *Journal) Expire(now record.Millis) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	err := j.closeLocked() // the open file may be deleted below
	files, _ := os.ReadDir(j.Dir)
	var size int64
	for _, file := range slices.Backward(files) {
		if info, e := file.Info(); e == nil {
			size += info.Size()
		}
		if size > maxJournal || file.Name() < hourOf(now-record.Span(Retention)) {
			err = errors.Join(err, os.Remove(filepath.Join(j.Dir, file.Name())))
		}
	}
	return err
}
