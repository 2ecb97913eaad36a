//go:build slow

package elementary_test

import (
	"os/exec"
	"regexp"
	"testing"
)

// Slow: It runs the compiler for arm64, which fuses every product with a sum unless the source forbids that.
func TestNoProductIsFused(t *testing.T) {
	build := exec.Command("go", "build", "-gcflags=-S", "../../math32", "../../math64", "../../rng")
	build.Env = append(build.Environ(), "GOOS=linux", "GOARCH=arm64", "GOFLAGS=-trimpath")
	listing, err := build.CombinedOutput()
	if err != nil || !regexp.MustCompile(`\bFMULS\b`).Match(listing) {
		t.Fatalf("the compiler has listed no products: %v\n%.2000s", err, listing)
	}
	for _, line := range regexp.MustCompile(`.*\bFN?M(ADD|SUB)[SD]\b.*`).FindAll(listing, 10) {
		t.Errorf("%s", line)
	}
}
