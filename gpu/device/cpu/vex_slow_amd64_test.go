//go:build slow

package cpu

import (
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestVEXBytesEncodeTheInstructionInTheirComment(t *testing.T) {
	if _, err := exec.LookPath("objdump"); err != nil {
		t.Skip(err)
	}
	var code []byte
	var want []string
	for _, file := range assemblyFiles {
		for _, line := range regexp.MustCompile(`LONG .*`).FindAllString(readFile(t, file), -1) {
			var head uint32
			var name string
			var modRM, b, a, sum byte
			const format = "LONG $%v; BYTE $%v // %s Y%d, Y%d, Y%d"
			if _, err := fmt.Sscanf(line, format, &head, &modRM, &name, &b, &a, &sum); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			code = append(binary.LittleEndian.AppendUint32(code, head), modRM)
			want = append(want, fmt.Sprintf("{vex} %s %%ymm%d,%%ymm%d,%%ymm%d", strings.ToLower(name), b, a, sum))
		}
	}
	path := filepath.Join(t.TempDir(), "code")
	if err := os.WriteFile(path, code, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "objdump", "-D", "-b", "binary", "-m", "i386:x86-64", path).Output()
	if err != nil {
		t.Fatal(err)
	}
	got := regexp.MustCompile(`\{vex\}.*`).FindAllString(string(out), -1)
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("objdump prints\n%s\nwant\n%s", out, strings.Join(want, "\n"))
	}
	t.Logf("checked %d instructions", len(want))
}
