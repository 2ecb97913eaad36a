package custom

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/device/internal/custom/wasm"
)

// These are the names of the custom sections that hold a module's kernel, and a kernel's lines.
const (
	kernelSection = "idlemesh.kernel"
	linesSection  = "lines"
)

// Embed returns a copy of a module that also carries a kernel. The offsets of the module's code do not change.
func Embed(module, code []byte) []byte { return withSection(module, kernelSection, code) }

// Embedded returns the kernels that a module carries, unchecked. They share its memory.
func Embedded(module []byte) [][]byte { return wasm.CustomSections(module, kernelSection) }

func withSection(module []byte, name string, contents []byte) []byte {
	const customSection = 0
	heading := append(binary.AppendUvarint(nil, uint64(len(name))), name...)
	size := binary.AppendUvarint([]byte{customSection}, uint64(len(heading)+len(contents)))
	return slices.Concat(module, size, heading, contents)
}

// A Line says where the instructions from one offset of a kernel up to the next Line come from.
type Line struct {
	Offset int
	// Position is a file and a line, such as "main.go:12". It is empty for a library's code, so that an error names the
	// line of its caller.
	Position string
	// Reason explains an unreachable instruction, as in "index out of range". It may be empty.
	Reason string
}

// WithLines returns a copy of a kernel that also has its lines, which must be in the order of their offsets.
func WithLines(code []byte, lines []Line) []byte {
	var text []byte
	flatten := strings.NewReplacer("\t", " ", "\n", " ").Replace
	for _, l := range lines {
		text = fmt.Appendf(text, "%d\t%s\t%s\n", l.Offset, flatten(l.Position), flatten(l.Reason))
	}
	return withSection(code, linesSection, text)
}

// readLines decodes a kernel's table of source lines from its custom sections. Each entry is a line of text with an
// offset, a position and a reason, separated by tabs. Entries without a valid offset are skipped.
func readLines(code []byte) (lines []Line) {
	for _, section := range wasm.CustomSections(code, linesSection) {
		for row := range strings.Lines(string(section)) {
			number, rest, _ := strings.Cut(strings.TrimSuffix(row, "\n"), "\t")
			position, reason, _ := strings.Cut(rest, "\t")
			if offset, err := strconv.Atoi(number); err == nil {
				lines = append(lines, Line{offset, position, reason})
			}
		}
	}
	return lines
}

// lineOf returns the source line for a fault, given the offset of the instruction and then those of the calls that lead
// to it. The reason is the instruction's own, and the position is that of the innermost offset that has one.
func lineOf(code []byte, offsets []int) (found Line) {
	lines := readLines(code)
	for depth, offset := range offsets {
		after, _ := slices.BinarySearchFunc(lines, offset+1, func(l Line, offset int) int { return l.Offset - offset })
		if after == 0 {
			continue
		}
		if depth == 0 {
			found.Reason = lines[after-1].Reason
		}
		if found.Position = lines[after-1].Position; found.Position != "" {
			break
		}
	}
	return found
}

// heading returns the start of an error about a kernel.
func heading(code []byte, at Line) string {
	text := strings.TrimSpace("kernel "+Name(code)) + ": "
	if at.Position != "" {
		text = at.Position + ": " + text
	}
	return text
}
