package client

import (
	"strings"
	"testing"
	"testing/fstest"
)

// A file name that is not UTF-8 is rejected before anything is stored.
func TestDirectoryInputRejectsInvalidName(t *testing.T) {
	_, err := new(uploader).directory(Input{Name: "data", Dir: fstest.MapFS{"caf\xe9": {Data: []byte("x")}}})
	if err == nil || !strings.Contains(err.Error(), `"caf\xe9": the name is not UTF-8`) {
		t.Errorf("got %v, want an error about the file name", err)
	}
}
