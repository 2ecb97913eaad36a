package catalogue

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

func quiet(string, int64, int64) {}

func TestFetchResumesAndChecks(t *testing.T) {
	content := bytes.Repeat([]byte("weights "), 1000)
	var gets atomic.Int32
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := filepath.Base(r.URL.Path); {
		case r.Header.Get("Authorization") != "Bearer t":
			w.WriteHeader(401)
		case r.URL.Path == "/api/models/o/r":
			fmt.Fprintf(w, `{"sha":"%040d","cardData":{"license":"mit"},"siblings":[{"rfilename":"README.md"}`, 0)
			for _, name := range []string{
				"m-Q4_K_M", "m-BF16", "m-F16", "d/m-Q8_0-00002-of-00002", "d/m-Q8_0-00001-of-00002", "../m-Q2_K",
			} {
				fmt.Fprintf(w, `,{"rfilename":"%s.gguf","lfs":{"sha256":"%x","size":8000}}`,
					name, sha256.Sum256(content))
			}
			fmt.Fprint(w, "]}")
		case name == "m-F16.gguf":
			w.Write(bytes.ToUpper(content))
		case name != "m-Q4_K_M.gguf":
			w.Write(content)
		case gets.Add(1) == 1:
			w.Header().Set("Content-Length", "8000")
			w.Write(content[:3000])
		case gets.Load() == 3 && r.Header.Get("Range") == "bytes=3000-":
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
		default:
			w.WriteHeader(503)
		}
	}))
	defer hub.Close()
	h := Hub{URL: hub.URL, Dir: t.TempDir(), Progress: quiet}
	if _, _, err := h.Fetch(t.Context(), "hf:o/r"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("without a token: %v", err)
	}
	h.Token = "t"
	for _, tc := range [][2]string{{"", "503"}, {"", "m-Q4_K_M.gguf mit"}, {"/m-Q4_K_M.gguf", "m-Q4_K_M.gguf mit"},
		{":q8_0", "00001-of-00002.gguf mit"},
		{":F16", "checksum mismatch"}, {":Q2_K", "unsafe path"}, {":Q9", "m-BF16, m-F16"}} {
		if got := fmt.Sprintln(h.Fetch(t.Context(), "hf:o/r"+tc[0])); !strings.Contains(got, tc[1]) {
			t.Errorf("%q: %s, want %q", tc[0], got, tc[1])
		}
	}
	if files, _ := filepath.Glob(filepath.Join(h.Dir, "*", "*")); len(files) != 3 {
		t.Errorf("left %q", files)
	}
}

func TestChangedFileIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.gguf")
	os.WriteFile(path, []byte("one"), 0o600)
	f, _ := hashFile(t.Context(), path, quiet)
	for content, same := range map[string]bool{"one": true, "two": false} {
		os.WriteFile(path, []byte(content), 0o600)
		os.Chtimes(path, time.Time{}, time.Unix(1, 0))
		if _, err := (&Entry{Files: []File{f}}).Inputs(t.Context()); same != (err == nil) {
			t.Errorf("%s: %v", content, err)
		}
	}
}

func TestFirstFormatOpens(t *testing.T) {
	raw, _ := os.ReadFile("testdata/stories.cbor")
	if e, err := record.Open[Entry](raw); err != nil || e.Value.Context != 512 {
		t.Errorf("%+v, %v", e.Value, err)
	}
}
