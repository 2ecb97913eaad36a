package stacktrace

import (
	"debug/dwarf"
	"slices"

	"idlemesh/sandbox/wasmbin"
)

// A DWARF is a module's debug information.
type DWARF struct{ data *dwarf.Data }

// A Location says where an instruction stems from. It is the zero value if that is unknown.
type Location struct {
	// Lines holds the instruction's own line, followed by the calls through which it was inlined.
	Lines []SourceLine
	// Directory is the one in which the compiler ran.
	Directory string
}

// A SourceLine is a line of a file. Its number is zero for code that the compiler has merged from several lines.
type SourceLine struct {
	File string
	Line int
}

// ReadDWARF returns an error unless the module has debug information.
func ReadDWARF(module []byte) (*DWARF, error) {
	s := wasmbin.DWARF(module)
	data, err := dwarf.New(s[".debug_abbrev"], nil, nil, s[".debug_info"], s[".debug_line"], nil,
		s[".debug_ranges"], s[".debug_str"])
	if err != nil {
		return nil, err
	}
	for name, content := range s { // This adds the sections of DWARF 5, and ignores the others.
		if err := data.AddSection(name, content); err != nil {
			return nil, err
		}
	}
	return &DWARF{data}, nil
}

// Locate returns the location of each address. The addresses must ascend, so that one pass finds them all.
func (d *DWARF) Locate(addresses []uint64) []Location {
	q := query{data: d.data, addresses: addresses, found: make([]Location, len(addresses))}
	units := d.data.Reader()
	for unit, _ := units.Next(); unit != nil; unit, _ = units.Next() {
		if unit.Tag == dwarf.TagCompileUnit && len(q.coveredBy(unit)) > 0 {
			q.searchUnit(unit)
		}
		units.SkipChildren()
	}
	return q.found
}

// A query collects the locations of ascending addresses.
type query struct {
	data      *dwarf.Data
	addresses []uint64
	found     []Location
}

// within returns the locations of the addresses from low up to high.
func (q *query) within(low, high uint64) []Location {
	first, _ := slices.BinarySearch(q.addresses, low)
	end, _ := slices.BinarySearch(q.addresses, high)
	return q.found[first:max(first, end)]
}

// coveredBy returns the locations of the addresses that an entry describes. Linkers move the ranges of discarded code
// to zero or beyond the end of the code.
func (q *query) coveredBy(e *dwarf.Entry) (covered []*Location) {
	ranges, _ := q.data.Ranges(e)
	for _, r := range ranges {
		locations := q.within(r[0], r[1])
		for i := 0; i < len(locations) && r[0] > 0; i++ {
			covered = append(covered, &locations[i])
		}
	}
	return covered
}

// searchUnit finds the locations of the addresses in one compilation unit: first their own lines, and then the calls
// through which they were inlined.
func (q *query) searchUnit(unit *dwarf.Entry) {
	table, _ := q.data.LineReader(unit)
	if table == nil {
		return
	}
	directory, _ := unit.Val(dwarf.AttrCompDir).(string)
	q.searchRows(table, directory)
	files := table.Files()
	entries := q.data.Reader()
	entries.Seek(unit.Offset)
	_, _ = entries.Next() // This is the unit, which has been read before.
	for e, _ := entries.Next(); e != nil && e.Tag != dwarf.TagCompileUnit; e, _ = entries.Next() {
		if e.Tag != dwarf.TagInlinedSubroutine {
			continue
		}
		file, _ := e.Val(dwarf.AttrCallFile).(int64)
		line, _ := e.Val(dwarf.AttrCallLine).(int64)
		if uint64(file) >= uint64(len(files)) || files[file] == nil {
			continue
		}
		for _, l := range q.coveredBy(e) {
			if len(l.Lines) > 0 { // Outer calls come first in DWARF, but last in Lines.
				l.Lines = slices.Insert(l.Lines, 1, SourceLine{files[file].Name, int(line)})
			}
		}
	}
}

// searchRows gives each address its row of a line table. Unlike SeekPC, it does not need sorted sequences.
func (q *query) searchRows(table *dwarf.LineReader, directory string) {
	row := dwarf.LineEntry{EndSequence: true}
	var next dwarf.LineEntry
	var discarded bool
	for ; table.Next(&next) == nil; row = next {
		if row.EndSequence {
			discarded = next.Address == 0
			continue
		}
		if discarded || row.File == nil {
			continue
		}
		locations := q.within(row.Address, next.Address)
		for i := range locations {
			locations[i] = Location{Lines: []SourceLine{{row.File.Name, row.Line}}, Directory: directory}
		}
	}
}
