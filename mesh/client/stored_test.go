package client_test

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

func TestFindInStoredOutputs(t *testing.T) {
	stored := client.Stored{Files: []record.Output{
		{Name: "a", Blob: record.Blob{Size: 1}}, {Name: "ab/c", Blob: record.Blob{Size: 2}}, {Name: "ab/d/e"},
	}}
	for path, want := range map[string]string{
		"": "a ab/c ab/d/e", "ab": "c d/e", "ab/": "c d/e", "ab/c": "size 2", "a": "size 1", "a/": "", "c": "",
	} {
		found, ok := stored.Find(path)
		var got []string
		for _, f := range found.Files {
			got = append(got, f.Name)
		}
		if ok && found.Files == nil {
			got = []string{fmt.Sprint("size ", found.Blob.Size)}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("Find(%q) = %q, want %q", path, got, want)
		}
	}
}
