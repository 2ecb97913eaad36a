package jobspec

import (
	"io"
	"os"
	"testing"
)

func TestWaitingDataIsSeenButNotRead(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if hasData(r) {
		t.Error("an empty pipe has data")
	}
	w.WriteString("text")
	w.Close()
	file, err := os.Open("stdin.go")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, f := range []*os.File{r, file} {
		before := hasData(f)
		text, _ := io.ReadAll(f)
		if !before || len(text) < len("text") || hasData(f) {
			t.Errorf("%s: has data before reading %d bytes: %v, and after: %v", f.Name(), len(text), before, hasData(f))
		}
	}
}
