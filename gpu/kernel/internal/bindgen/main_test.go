package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	files, err := generate()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if have, err := os.ReadFile(filepath.Join("../../../..", name)); err != nil || !bytes.Equal(have, want) {
			t.Errorf("%s is out of date: run go generate ./gpu/kernel/op", name)
		}
	}
}

func TestNoTwoFieldsShareASlot(t *testing.T) {
	for _, s := range signatures() {
		taken := map[string]bool{}
		for _, f := range s.fields {
			for _, st := range f.stores {
				if taken[st.slot] && st.slot != "Flags" {
					t.Errorf("%s: %s overwrites %s", s.Name, f.name, st.slot)
				}
				taken[st.slot] = true
			}
		}
	}
}
