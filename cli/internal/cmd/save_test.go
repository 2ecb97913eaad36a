package cmd

import (
	"maps"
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
