// Package stacktrace turns the code offsets in a trap's stack trace into source lines, on the tenant's machine.
//
// A node reports offsets into the metered module. They are mapped to the original module, and then looked up in its
// DWARF. A Symbolizer is not safe for concurrent use.
package stacktrace

import (
	"debug/dwarf"
	"fmt"
	"regexp"
	"slices"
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
	debug *dwarf.Data
}

// New returns the Symbolizer of a module that has DWARF.
func New(module []byte) (*Symbolizer, error) {
	s := wasmbin.DWARF(module)
	debug, err := dwarf.New(s[".debug_abbrev"], nil, nil, s[".debug_info"], s[".debug_line"], nil,
		s[".debug_ranges"], s[".debug_str"])
	if err != nil {
		return nil, err
	}
	for name, content := range s { // This adds the sections of DWARF 5, and ignores the others.
		if err := debug.AddSection(name, content); err != nil {
			return nil, err
		}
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
	entries := s.debug.Reader()
	unit, _ := entries.Next()
	for unit != nil && !s.covers(unit, address) {
		entries.SkipChildren()
		unit, _ = entries.Next()
	}
	if unit == nil {
		return nil
	}
	table, _ := s.debug.LineReader(unit)
	if table == nil {
		return nil
	}
	row := rowAt(table, address)
	if row.File == nil {
		return nil
	}
	files := table.Files()
	for e, _ := entries.Next(); e != nil && e.Tag != dwarf.TagCompileUnit; e, _ = entries.Next() {
		if e.Tag != dwarf.TagInlinedSubroutine || !s.covers(e, address) {
			continue
		}
		file, _ := e.Val(dwarf.AttrCallFile).(int64)
		line, _ := e.Val(dwarf.AttrCallLine).(int64)
		if uint64(file) < uint64(len(files)) && files[file] != nil {
			lines = append(lines, fmt.Sprintf("inlined at %s:%d", files[file].Name, line))
		}
	}
	lines = append(lines, strings.TrimSuffix(fmt.Sprintf("%s:%d", row.File.Name, row.Line), ":0"))
	slices.Reverse(lines)
	return lines
}

// covers reports whether an entry describes an address. Linkers move the ranges of discarded code to zero or beyond the
// end of the code.
func (s *Symbolizer) covers(e *dwarf.Entry, address uint64) bool {
	ranges, _ := s.debug.Ranges(e)
	return slices.ContainsFunc(ranges, func(r [2]uint64) bool { return 0 < r[0] && r[0] <= address && address < r[1] })
}

// rowAt returns the row for an address, or the zero row. Unlike SeekPC, it does not need sorted sequences.
func rowAt(table *dwarf.LineReader, address uint64) dwarf.LineEntry {
	row := dwarf.LineEntry{EndSequence: true}
	var next dwarf.LineEntry
	var discarded bool
	for ; table.Next(&next) == nil; row = next {
		if row.EndSequence {
			discarded = next.Address == 0
		} else if !discarded && row.Address <= address && address < next.Address {
			return row
		}
	}
	return dwarf.LineEntry{}
}
