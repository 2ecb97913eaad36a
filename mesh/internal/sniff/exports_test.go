package sniff

import (
	"bytes"
	"testing"
)

const (
	header = "\x00asm\x01\x00\x00\x00"
	step   = "\x04step\x00\x00"
	start  = "\x06_start\x00\x80\x01"
)

func section(id byte, content string) string { return string([]byte{id, byte(len(content))}) + content }

func TestOnlyAnExportMakesAModuleStepped(t *testing.T) {
	for module, want := range map[string]bool{
		section(0, start) + section(7, "\x01"+step):  true,
		section(7, "\x02"+step+start):                false,
		section(7, "\x01"+start) + section(11, step): false,
		section(11, step):                            false,
	} {
		if got := ExportsStep([]byte(header + module)); got != want {
			t.Errorf("%q: got %v", module, got)
		}
	}
}

func FuzzExportsStep(f *testing.F) {
	whole := header + section(0, start) + section(7, "\x02"+step+start)
	for n := range len(whole) {
		f.Add([]byte(whole[:n]))
	}
	f.Fuzz(func(t *testing.T, module []byte) {
		if ExportsStep(module) && !bytes.Contains(module, []byte("step")) {
			t.Error("the module has no such name")
		}
	})
}
