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
	if hasData, isEmpty := stdinState(r); hasData || isEmpty {
		t.Error("an open pipe has data, or can get none")
	}
	w.WriteString("text")
	w.Close()
	file, err := os.Open("stdin.go")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for _, f := range []*os.File{r, file} {
		before, _ := stdinState(f)
		text, _ := io.ReadAll(f)
		if _, isEmpty := stdinState(f); !before || len(text) < len("text") || !isEmpty {
			t.Errorf("%s: has data before reading %d bytes: %v; is empty after: %v", f.Name(), len(text), before, isEmpty)
		}
	}
}
