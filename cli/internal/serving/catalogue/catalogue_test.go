package catalogue

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

func quiet(string, int64, int64) {}

func TestChangedFileIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.gguf")
	os.WriteFile(path, []byte("one"), 0o600)
	os.Chtimes(path, time.Time{}, time.Unix(1, 0))
	f, _ := hashFile(t.Context(), path, quiet)
	for content, same := range map[string]bool{"one": true, "two": false} {
		os.WriteFile(path, []byte(content), 0o600)
		modified := time.Unix(1, 0) // Only the file that has changed keeps its time.
		if same {
			modified = time.Unix(2, 0)
		}
		os.Chtimes(path, time.Time{}, modified)
		if _, err := (&Entry{Files: []File{f}}).Inputs(t.Context()); same != (err == nil) {
			t.Errorf("%s: %v", content, err)
		}
		if _, err := (&Entry{Adapter: &f}).Inputs(t.Context()); same != (err == nil) {
			t.Errorf("adapter %s: %v", content, err)
		}
	}
}

func TestFirstFormatOpens(t *testing.T) {
	raw, _ := os.ReadFile("testdata/stories.cbor")
	if e, err := record.Open[Entry](raw); err != nil || e.Value.Context != 512 {
		t.Errorf("%+v, %v", e.Value, err)
	}
}
