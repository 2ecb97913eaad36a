// Package sass reads the machine code that NVIDIA's ptxas makes of a kernel. Only tests and tools use it, because it
// runs programs of the CUDA Toolkit. It is safe for concurrent use.
package sass

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// A Kernel is the machine code for one generation of GPUs. It lacks the subroutines for rare operands of a division.
type Kernel struct {
	Registers, SharedBytes, SpilledBytes int
	Code                                 []Instruction
}

// NoScoreboard is the Sets of an instruction whose latency is fixed.
const NoScoreboard = 7

// An Instruction holds what the assembler has encoded for the scheduler of warps.
type Instruction struct {
	Opcode   string // without its modifiers
	Text     string
	Line     int  // see NumberLines
	IsTarget bool // of a branch
	Target   int  // index of a branch's target, or -1
	Stall    int  // cycles before the warp may issue its next instruction
	Sets     int  // scoreboard that is busy until the result has arrived
	WaitsFor int  // mask of the scoreboards that must be free first
}

var ptxInstruction = regexp.MustCompile(`(?m)^\s*[@{]?[!%.]*[a-z].*;`)

// ofWholeFile matches the labels whose numbers depend on the other kernels in the file. They are removed, so that an
// unchanged kernel stays cached.
var ofWholeFile = regexp.MustCompile(`(L__BB|__local_depot)\d+`)

// NumberLines gives each instruction of a module a line number, which its machine instructions then carry.
func NumberLines(ptx string) string {
	ptx = ofWholeFile.ReplaceAllString(ptx, "$1")
	line := 0
	numbered := ptxInstruction.ReplaceAllStringFunc(ptx, func(text string) string {
		if strings.TrimSpace(text)[0] == '.' {
			return text
		}
		line++
		return fmt.Sprintf("\t.loc 1 %d 0\n%s", line, text)
	})
	return numbered + "\n.file 1 \"kernel\"\n"
}

// Assemble compiles a module with one kernel for a compute capability, such as 89. The variables IDLEMESH_PTXAS and
// IDLEMESH_NVDISASM name the programs if they are not on the path. Listings are kept in CacheDir.
func Assemble(ptx string, capability int) (Kernel, error) {
	ptxas := cmp.Or(os.Getenv("IDLEMESH_PTXAS"), "ptxas")
	version, err := run("", ptxas, "--version")
	if err != nil {
		return Kernel{}, err
	}
	cache, err := CacheDir()
	if err != nil {
		return Kernel{}, err
	}
	file := filepath.Join(cache, fmt.Sprintf("%x-%d", sha256.Sum256([]byte(version+ptx)), capability))
	if _, err := os.Stat(file); err != nil {
		if err := writeListing(file, ptxas, ptx, capability); err != nil {
			return Kernel{}, err
		}
	}
	listing, err := os.ReadFile(file)
	return parse(string(listing)), err
}

// CacheDir creates and returns the directory of the listings. It can be deleted at any time.
func CacheDir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "idlemesh-sass")
	return dir, os.MkdirAll(dir, 0o700)
}

// writeListing assembles a PTX module, and writes its disassembly to a file.
func writeListing(file, ptxas, ptx string, capability int) error {
	dir, err := os.MkdirTemp(filepath.Dir(file), "work")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "k.ptx"), []byte(ptx), 0o600); err != nil {
		return err
	}
	usage, err := run(dir, ptxas, "-v", "-lineinfo", "--gpu-name", fmt.Sprint("sm_", capability), "-o", "k.cubin", "k.ptx")
	if err != nil {
		return err
	}
	code, err := run(dir, cmp.Or(os.Getenv("IDLEMESH_NVDISASM"), "nvdisasm"), "-c", "-g", "-hex", "k.cubin")
	if err != nil {
		return err
	}
	listing := filepath.Join(dir, "listing")
	if err := os.WriteFile(listing, []byte(usage+code), 0o600); err != nil {
		return err
	}
	return os.Rename(listing, file)
}

func run(dir, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, out)
	}
	return string(out), nil
}

// parse reads a kernel from the listing that writeListing has made.
func parse(listing string) Kernel {
	usage, _, _ := strings.Cut(listing, ".target")
	k := Kernel{
		Registers:    numberBefore(usage, " registers"),
		SharedBytes:  numberBefore(usage, " bytes smem"),
		SpilledBytes: numberBefore(usage, " bytes spill stores"),
	}
	code, _, _ := strings.Cut(listing, "\n$__internal")
	labels := map[string]int{}
	var next Instruction
	for line := range strings.Lines(code) {
		line = strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(line, "//## File"):
			next.Line = numberBefore(line+"\n", "\n")
		case strings.HasSuffix(line, ":"):
			labels[strings.TrimSuffix(line, ":")] = len(k.Code)
			next.IsTarget = true
		case strings.HasPrefix(line, "/* 0x"):
			next.setControl(line)
			k.Code = append(k.Code, next)
			next = Instruction{Line: next.Line}
		case strings.HasPrefix(line, "/*"):
			next.setText(line)
		}
	}
	for i := range k.Code {
		in := &k.Code[i]
		in.Target = -1
		if _, label, ok := strings.Cut(in.Text, "`("); ok && in.Opcode == "BRA" {
			in.Target = labels[strings.TrimSuffix(label, ")")]
		}
	}
	return k
}

// numberBefore returns the number that precedes some words in a text, or zero.
func numberBefore(text, words string) int {
	before, _, _ := strings.Cut(text, words)
	n, _ := strconv.Atoi(before[strings.LastIndex(before, " ")+1:])
	return n
}

func (in *Instruction) setText(line string) {
	_, text, _ := strings.Cut(line, "*/")
	text, _, _ = strings.Cut(text, ";")
	in.Text = strings.TrimSpace(text)
	words := strings.Fields(text)
	if words[0][0] == '@' {
		words = words[1:]
	}
	in.Opcode, _, _ = strings.Cut(words[0], ".")
}

// setControl decodes the upper word of an instruction. Since Volta, its bits from 41 on have four bits of stall, a
// hint to yield, the scoreboards for the result and for the operands, and six bits of scoreboards to wait for.
func (in *Instruction) setControl(line string) {
	word, _ := strconv.ParseUint(strings.Fields(line)[1], 0, 64)
	control := int(word >> 41)
	in.Stall = control & 15
	in.Sets = control >> 5 & 7
	in.WaitsFor = control >> 11 & 63
}

// MultiplyAdds returns the products of a warp's instruction for the tensor cores, and zero for any other.
func (in Instruction) MultiplyAdds() float64 {
	_, modifiers, _ := strings.Cut(in.Text, "MMA.")
	shape, _, _ := strings.Cut(modifiers, ".")
	switch shape {
	case "8816", "1688":
		return 1024
	case "16816":
		return 2048
	case "16832":
		return 4096
	}
	return 0
}
