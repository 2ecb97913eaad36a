package modeltest

import (
	_ "embed"
	"encoding/json"
	"testing"
)

//go:embed testdata/images.zip
var imageModel []byte

// An ImageExample is a request in the form of /v1/images/generations, with the pixels that diffusers gives for it.
type ImageExample struct {
	Request map[string]any
	RGB     []byte
}

// ImageModel returns the files that idlemesh.export wrote for a tiny random pipeline, and some of its images. It has
// the sizes 12x8 and 5x7, takes 1 to 3 steps or 40, and cuts a prompt after 6 words.
func ImageModel(t testing.TB) (files Files, examples []ImageExample) {
	t.Helper()
	files = unzip(t, imageModel, "images")
	if err := json.Unmarshal(files["expected.json"], &examples); err != nil {
		t.Fatal(err)
	}
	return files, examples
}
