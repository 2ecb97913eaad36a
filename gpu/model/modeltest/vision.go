package modeltest

import (
	_ "embed" // The models are embedded.
	"testing"

	"idlemesh/gpu/model/imageproc"
)

//go:embed testdata/vision.zip
var visionRepositories []byte

// VisionRepositories returns the names of the tiny models that take images.
func VisionRepositories() []string {
	return []string{"idefics3", "gemma3", "gemma4", "gemma4-causal", "qwen3_5"}
}

// VisionRepository is like Repository for one of VisionRepositories. See testdata/vision.py for its expected.json.
func VisionRepository(t testing.TB, name string) map[string][]byte {
	t.Helper()
	return unzip(t, visionRepositories, name)
}

// Pattern returns an image with gradients and sharp edges.
func Pattern(width, height int) imageproc.Image {
	m := imageproc.New(imageproc.Size{Width: width, Height: height})
	for i := range m.RGB {
		x, y, colour := i/3%width, i/3/width, i%3
		m.RGB[i] = byte(x*x/3 + y*(7+5*colour) + x*y/4 + 90*colour)
	}
	return m
}
