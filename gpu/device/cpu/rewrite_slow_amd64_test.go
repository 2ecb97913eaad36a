//go:build slow

package cpu

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/cpu"
)

var (
	assemblyFiles = []string{"formats_amd64.s", "vector_amd64.s"}
	// kernelPattern matches a function of the generated assembly, up to the comment of the next one.
	kernelPattern = regexp.MustCompile(`(?m)^(?:// Requires: (.*)\n)?TEXT ·(\w+)(.*)\$(\d+)(.*)\n((?:[^/\n].*\n|\n)*)`)
	resultPattern = regexp.MustCompile(`(MOVQ|MOVSS) +\w+, (ret\w*\+\d+\(FP\))`)
)

// An assemblyKernel is the text of one function. Its TEXT line consists of name, flags, frame and arguments.
type assemblyKernel struct{ requires, name, flags, frame, arguments, body string }

// TestRewrittenAssembly builds this package with a switch in every assembly kernel that makes it wrong, and runs
// testdata/planted_test.go in that build. The build also has substitutes for the kinds of VNNI that this CPU lacks, and
// compares their kernels with plain Go.
func TestRewrittenAssembly(t *testing.T) {
	if !hasSIMD() {
		t.Skip("no SIMD kernels are available for this CPU")
	}
	best := supportedSets()[0]
	if !best.avx512 {
		t.Log("this CPU lacks AVX-512, so those kernels do not run, with or without VNNI")
	}
	claimVNNI := strings.NewReplacer("x.HasAVX512VNNI", "true", "x.HasAVXVNNI", "true")
	files := map[string]string{"instruction_set_amd64.go": claimVNNI.Replace(readFile(t, "instruction_set_amd64.go"))}
	var names []string
	for _, file := range assemblyFiles {
		source := readFile(t, file)
		files[file] = kernelPattern.ReplaceAllStringFunc(source, func(text string) string {
			m := kernelPattern.FindStringSubmatch(text)
			k := assemblyKernel{m[1], m[2], m[3], m[4], m[5], m[6]}
			if strings.Contains(k.requires, "AVX512VNNI") && !cpu.X86.HasAVX512VNNI ||
				strings.Contains(k.requires, "AVXVNNI") && !cpu.X86.HasAVXVNNI {
				k.substituteVNNI()
			}
			// Only the AVX-512 path calls foldBand, which itself needs just AVX2.
			runs := best.avx512 || !strings.Contains(k.requires, "AVX512") && k.name != "foldBand"
			if runs && k.name != "prefetchRow" { // A prefetch has no result.
				k.plantError(len(names))
				names = append(names, k.name)
			}
			return fmt.Sprintf("TEXT ·%s%s$%s%s\n%s", k.name, k.flags, k.frame, k.arguments, k.body)
		})
	}
	files["planted_test.go"] = readFile(t, "testdata/planted_test.go") +
		fmt.Sprintf("var kernelNames = [...]string{\"%s\"}\n", strings.Join(names, `", "`))
	testWithOverlay(t, files, "TestErrorInAnyKernelCausesTheFallback", "TestEveryInstructionSetReproducesTheGoldenVectors",
		"TestWeightsMakeTheSameBits", "TestVectorsMakeTheSameBits/bytes",
		"TestScaledProductsHaveTheSameBitsWithEveryInstructionSet", "TestRotatedProductsOfExtremeBlocksAreNearlyExact")
}

// plantError makes the kernel set reached[i], and return at once if planted[i] is set.
func (k *assemblyKernel) plantError(i int) {
	result := ""
	if m := resultPattern.FindStringSubmatch(k.body); m != nil {
		// A count of zero and a float32 of one are results that no caller computes again in plain Go.
		result = map[string]string{"MOVQ": "MOVQ $0, ", "MOVSS": "MOVL $0x3f800000, "}[m[1]] + m[2] + "\n"
	}
	const prologue = "MOVB $1, ·reached+%d(SB)\nCMPB ·planted+%[1]d(SB), $0\nJEQ intact\n%sRET\nintact:\n"
	k.body = fmt.Sprintf(prologue, i, result) + k.body
}

// testWithOverlay runs some tests in a build of this package in which the given files have other contents.
func testWithOverlay(t *testing.T, files map[string]string, tests ...string) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	// The external tests are left out, because the packages that they import would have to be compiled again.
	replace := map[string]string{"cpu_test.go": "", "onnx_test.go": ""}
	for name, text := range files {
		replace[name] = write(name, text)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "go", "test", "-overlay", write("overlay.json", string(overlay)),
		"-tags=slow", "-vet=off", "-count=1", "-v", "-run", strings.Join(tests, "|")).CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range tests {
		if !strings.Contains(string(out), "--- PASS: "+name+" ") {
			t.Errorf("%s has not run", name)
		}
	}
}

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
