package cli

import (
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

func TestFileNames(t *testing.T) {
	long := strings.Repeat("n", 250)
	for system, want := range map[string]map[string]string{
		"linux": {"a/b.txt": "a/b.txt", "A": "A", "..a": "..a", "c:d": "c:d", "con": "con",
			`b\c`: "b%5Cc~1", "b%5Cc": "b%5Cc",
			"proof.tlog": "proof~2.tlog", "proof~1.tlog": "proof~1.tlog", "job.yaml/x": "job~1.yaml/x",
			"job.yaml/y": "job~1.yaml/y", "a/job.yaml": "a/job.yaml",
			"../x": "%2E%2E/x", "/etc/x": "%/etc/x", "": "%", "n\x00": "n%00", long + `\.txt`: long[:224] + "~1.txt"},
		"windows": {"c:d": "c%3Ad", "Con.txt": "%43on.txt", "lpt1/x": "%6Cpt1/x", "console": "console", "e.": "e%2E",
			"f ": "f%20", "g?\n": "g%3F%0A",
			"A": "A", "a/b": "a~1/b", "JOB.yaml": "JOB~1.yaml"},
		"darwin": {"B": "B", "b": "b~1", "e\u0301": "e\u0301", "\u00e9": "\u00e9~1"},
	} {
		var outputs []record.Output
		for _, name := range slices.Sorted(maps.Keys(want)) {
			outputs = append(outputs, record.Output{Name: name})
		}
		got := nameFiles(system, outputs).assigned
		for name := range want {
			if got[name] != want[name] {
				t.Errorf("%s: %q is saved as %q, want %q", system, name, got[name], want[name])
			}
		}
	}
}

func TestWriteIn(t *testing.T) {
	outside, dir := t.TempDir(), t.TempDir()
	secret := filepath.Join(outside, "secret")
	if err := errors.Join(os.WriteFile(secret, []byte("mine"), 0o600), os.Symlink(outside, filepath.Join(dir, "out")),
		os.Symlink(secret, filepath.Join(dir, "link"))); err != nil {
		t.Skip("no symbolic links here: ", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	write := func(w io.Writer) error { _, err := io.WriteString(w, "theirs"); return err }
	if err := writeIn(root, "a/b/"+strings.Repeat("c", maxFileName), write); err != nil {
		t.Error(err)
	}
	if err := writeIn(root, "out/secret", write); err == nil {
		t.Error("wrote through a symlink to a directory outside the root")
	}
	if err := writeIn(root, "link", write); err != nil { // The symlink itself is replaced.
		t.Error(err)
	}
	if b, err := os.ReadFile(secret); err != nil || string(b) != "mine" {
		t.Errorf("the file outside has %q, %v", b, err)
	}
	if b, err := os.ReadFile(filepath.Join(dir, "link")); err != nil || string(b) != "theirs" {
		t.Errorf("the file inside has %q, %v", b, err)
	}
	full := errors.New("disk full")
	if err := writeIn(root, "half", func(w io.Writer) error { write(w); return full }); !errors.Is(err, full) {
		t.Errorf("failed write: got %v, want the writer's error", err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "[.h]*")); err != nil || len(left) != 0 {
		t.Errorf("a partial file was left behind: %v, %v", left, err)
	}
}

func TestLeftoversAreWhatWasNotWritten(t *testing.T) {
	t.Chdir(t.TempDir())
	written := fileSet{}
	for _, name := range []string{"new", "old", "task-0/new", "task-0/old", "task-1/a", "task-1/b"} {
		if err := errors.Join(makeDir(filepath.Dir(name)), os.WriteFile(name, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if filepath.Base(name) == "new" {
			written.add(filepath.Clean(name))
		}
	}
	want := []string{"old", filepath.Join("task-0", "old"), "task-1"}
	if got := written.others("./"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
