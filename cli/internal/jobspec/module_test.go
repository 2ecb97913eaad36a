package jobspec

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestOnlyAModuleHidesABundledOne(t *testing.T) {
	for file, want := range map[string]bool{
		"book.txt": true, "train/book.txt": true, "train": false, "train/main.go": false, "train/Makefile": false,
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{file: {}}); err != nil {
			t.Fatal(err)
		}
		if got := (Setting{Text: "train", dir: dir}).isBundled(); got != want {
			t.Errorf("beside %s, isBundled = %v, want %v", file, got, want)
		}
	}
}
