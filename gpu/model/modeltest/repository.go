package modeltest

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"io/fs"
	"path"
	"testing"
)

//go:embed testdata/repositories.zip
var repositories []byte

// Repository returns the files that transformers saved for a tiny random model of the given model_type. The file
// expected.json holds a text, its token IDs, and the logits that transformers computes after them.
func Repository(t testing.TB, family string) map[string][]byte {
	t.Helper()
	return unzip(t, repositories, family)
}

// unzip returns the files in one directory of an archive.
func unzip(t testing.TB, zipped []byte, family string) map[string][]byte {
	t.Helper()
	archive, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	for _, f := range archive.File {
		if dir, name := path.Split(f.Name); dir == family+"/" && err == nil {
			files[name], err = fs.ReadFile(archive, f.Name)
		}
	}
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has %d files: %v", family, len(files), err)
	}
	return files
}
