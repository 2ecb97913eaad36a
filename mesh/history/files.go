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
	// Folder is the name of the history in a provider's folder.
	Folder    = "history"
	retention = 400 * 86_400_000 // ms
	suffix    = ".jsonl"
)

func fileName(at record.Millis) string { return at.Time().UTC().Format(time.DateOnly) + suffix }

// Append adds a line to the history in dir. With a day's first, days older than 400 go.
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
	_, err = fmt.Fprintf(f, "\n%s", b) // so that a torn line does not spoil the next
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

// Read returns the lines in dir from since on, without those that a crash has torn. A node may
// write meanwhile.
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
