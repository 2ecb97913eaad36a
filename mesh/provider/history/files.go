package history

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"idlemesh/ledger/record"
)

const (
	// DirName is the name of the history directory inside a provider's data directory.
	DirName   = "history"
	retention = 400 * 86_400_000 // 400 days in ms
	suffix    = ".jsonl"
)

func fileName(at record.Millis) string { return at.Time().UTC().Format(time.DateOnly) + suffix }

// Append adds a line to the history in dir. The first line of each day also deletes files older than 400 days.
func Append(dir string, l Line) error {
	path := filepath.Join(dir, fileName(l.At))
	if _, err := os.Stat(path); err != nil {
		if err := errors.Join(os.MkdirAll(dir, 0o700), prune(dir, fileName(l.At-retention))); err != nil {
			return fmt.Errorf("history: %w", err)
		}
	}
	b, err := json.Marshal(l)
	if err != nil {
		return fmt.Errorf("history: %w", err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("history: %w", err)
	}
	_, err = fmt.Fprintf(f, "\n%s", b) // the leading newline keeps a torn line from corrupting this one
	return errors.Join(err, f.Close())
}

func prune(dir, oldest string) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if f.Name() < oldest && strings.HasSuffix(f.Name(), suffix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, f.Name())))
		}
	}
	return err
}

// Read returns the lines in dir recorded at or after the given time, skipping lines torn by a crash. It is safe to
// call while a node is writing.
func Read(dir string, since record.Millis) (lines []Line, _ error) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("history: %w", err)
	}
	for _, f := range files {
		if f.Name() < fileName(since) || !strings.HasSuffix(f.Name(), suffix) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return nil, fmt.Errorf("history: %w", err)
		}
		for b := range bytes.Lines(text) {
			if l := (Line{}); json.Unmarshal(b, &l) == nil && l.At >= since {
				lines = append(lines, l)
			}
		}
	}
	return lines, nil
}
