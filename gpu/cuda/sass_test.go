package cuda

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A machineCode is one kernel as ptxas compiles it for an RTX 4090.
type machineCode struct {
	registers, sharedBytes int
	opcodes                []string // without their modifiers
	loops                  [][2]int // first and last instruction of each
}

var (
	registersUsed = regexp.MustCompile(`Used (\d+) registers(?:.* (\d+) bytes smem)?`)
	instruction   = regexp.MustCompile(`^\s+/\*[0-9a-f]{4,}\*/\s+(?:@!?U?P\d\s+)?(\w+)[^(]*(?:\((\.L_x_\d+)\))?`)
)

func output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
	return string(out)
}

func disassemble(t *testing.T, ptx string) (m machineCode) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "k.ptx"), []byte(ptx), 0o600); err != nil {
		t.Fatal(err)
	}
	used := registersUsed.FindStringSubmatch(
		output(t, dir, os.Getenv("IDLEMESH_PTXAS"), "-v", "--gpu-name", "sm_89", "-o", "k.cubin", "k.ptx"))
	m.registers, _ = strconv.Atoi(used[1])
	m.sharedBytes, _ = strconv.Atoi(used[2])
	labels := map[string]int{}
	for line := range strings.Lines(output(t, dir, os.Getenv("IDLEMESH_NVDISASM"), "-c", "k.cubin")) {
		if label, ok := strings.CutSuffix(line, ":\n"); ok {
			labels[label] = len(m.opcodes)
		}
		match := instruction.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		if start, backwards := labels[match[2]]; backwards && match[1] == "BRA" {
			m.loops = append(m.loops, [2]int{start, len(m.opcodes)})
		}
		m.opcodes = append(m.opcodes, match[1])
	}
	return m
}

// count returns how often each opcode runs in one pass of the main loop, which is the loop with the most instructions
// of the given opcode. Each loop within it runs the given number of trips. If that is zero, only innermost loops count,
// and if it is negative, the inner loops are skipped. Without an opcode, the pass is the whole kernel.
func (m machineCode) count(opcode string, trips float64) map[string]float64 {
	if opcode == "" {
		return m.countWithin([2]int{0, len(m.opcodes) - 1}, trips)
	}
	matches := func(l [2]int) (n int) {
		for _, op := range m.opcodes[l[0] : l[1]+1] {
			if op == opcode {
				n++
			}
		}
		return n
	}
	loops := slices.DeleteFunc(slices.Clone(m.loops), func(l [2]int) bool { return trips == 0 && m.hasInner(l) })
	// A third level of loops only repeats the main loop, once for each expert, chain or head.
	loops = slices.DeleteFunc(loops, func(outer [2]int) bool {
		return slices.ContainsFunc(m.loops, func(l [2]int) bool {
			return within(l, outer) && matches(l) == matches(outer) && m.hasInner(l)
		})
	})
	main := slices.MaxFunc(loops, func(a, b [2]int) int {
		return (matches(a)-matches(b))<<16 + (a[1] - a[0]) - (b[1] - b[0])
	})
	return m.countWithin(main, max(trips, 0))
}

func (m machineCode) countWithin(main [2]int, trips float64) map[string]float64 {
	counts := map[string]float64{}
	for i := main[0]; i <= main[1]; i++ {
		if slices.ContainsFunc(m.loops, func(l [2]int) bool { return within(l, main) && l[0] <= i && i <= l[1] }) {
			counts[m.opcodes[i]] += trips
		} else {
			counts[m.opcodes[i]]++
		}
	}
	return counts
}

func within(inner, outer [2]int) bool {
	return inner != outer && outer[0] <= inner[0] && inner[1] <= outer[1]
}

func (m machineCode) hasInner(outer [2]int) bool {
	return slices.ContainsFunc(m.loops, func(l [2]int) bool { return within(l, outer) })
}

// occupancy returns the percentage of an SM's 48 warps that work-groups of 8 warps can fill.
func (m machineCode) occupancy() int {
	const registers, shared, reserved = 64 << 10, 100 << 10, 1 << 10
	return 100 * min(6, registers/(256*((m.registers+7)&^7)), shared/(m.sharedBytes+reserved)) / 6
}
