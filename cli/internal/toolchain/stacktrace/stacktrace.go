// Package stacktrace turns the code offsets in a trap's stack trace into source lines, on the tenant's machine.
//
// A node reports offsets into the metered module. They are mapped to the original module, and then looked up in its
// DWARF. A Symbolizer is not safe for concurrent use.
package stacktrace

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

var offsetLine = regexp.MustCompile(`\n\t\t0x([0-9a-f]{1,7}): ` + sandbox.MeteredCode() + `\b`)

// Cut splits a task's error into its cause and its frames, which are empty unless the module has trapped.
func Cut(text string) (cause, frames string) {
	cause, frames, _ = strings.Cut(text, "\nwasm stack trace:\n")
	return cause, frames
}

// HasOffsets reports whether a task's error has code offsets that this release can resolve.
func HasOffsets(text string) bool { return offsetLine.MatchString(text) }

// A Symbolizer resolves the stack traces of one module.
type Symbolizer struct {
	code  wasmbin.SourceMap
	debug *DWARF
}

// New returns the Symbolizer of a module that has DWARF.
func New(module []byte) (*Symbolizer, error) {
	debug, err := ReadDWARF(module)
	if err != nil {
		return nil, err
	}
	code, err := sandbox.SourceMap(module)
	if err != nil {
		return nil, err
	}
	return &Symbolizer{code, debug}, nil
}

// Resolve replaces each code offset in a task's error with its source lines, of which there may be none.
func (s *Symbolizer) Resolve(text string) string {
	return offsetLine.ReplaceAllStringFunc(text, func(line string) string {
		offset, _ := strconv.ParseInt(offsetLine.FindStringSubmatch(line)[1], 16, 0) // The pattern ensures a number.
		address, ok := s.code.Original(int(offset))
		if !ok {
			return ""
		}
		return strings.Join(append([]string{""}, s.linesAt(uint64(address))...), "\n\t\t")
	})
}

// linesAt returns the source line of an address, followed by the calls through which it was inlined.
func (s *Symbolizer) linesAt(address uint64) (lines []string) {
	for i, l := range s.debug.Locate([]uint64{address})[0].Lines {
		if i == 0 {
			lines = append(lines, strings.TrimSuffix(fmt.Sprintf("%s:%d", l.File, l.Line), ":0"))
		} else {
			lines = append(lines, fmt.Sprintf("inlined at %s:%d", l.File, l.Line))
		}
	}
	return lines
}
