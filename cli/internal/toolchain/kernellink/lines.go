package kernellink

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"idlemesh/cli/internal/toolchain/stacktrace"
)

// libraryFile matches the paths of the toolchains' headers and sources, of other people's crates, and of the SDK.
var libraryFile = regexp.MustCompile(`^/usr/(include|lib|src/rustc)|^/(rustc|rust/deps)/|^wasisdk:|` +
	`/(lib/clang|wasi-sysroot|rustlib|\.cargo)/|(^|/)idlemesh\w*\.h$|(^|/)(idlemesh|guest/rust)/src/\w+\.rs$`)

// locate gives each instruction its position in the author's files. It tells those from precompiled libraries by their
// compilation directory, which is the same as that of the kernel's own function.
func (k *kernel) locate(debug *stacktrace.DWARF) {
	var addresses []uint64
	for _, f := range k.functions {
		for _, in := range f.code {
			addresses = append(addresses, uint64(in.Address))
		}
	}
	remaining := debug.Locate(addresses)
	locations := map[*function][]stacktrace.Location{}
	for _, f := range k.functions {
		locations[f], remaining = remaining[:len(f.code)], remaining[len(f.code):]
	}
	known := slices.IndexFunc(locations[k.root], func(l stacktrace.Location) bool { return len(l.Lines) > 0 })
	if known < 0 {
		return
	}
	sources := sources{directory: locations[k.root][known].Directory, names: map[string]string{}}
	for _, f := range k.functions {
		following := ""
		for i, location := range slices.Backward(locations[f]) {
			position, hasLine := sources.position(location)
			if f.code[i].Opcode == opLoop && following != "" { // Compilers give a loop the line of the code before it.
				position = following
			} else if hasLine {
				following = position
			}
			f.code[i].position = position
		}
	}
}

// The sources type names the author's files.
type sources struct {
	directory string
	names     map[string]string // by path; empty for a library's file
}

// position returns the innermost of a location's lines that is the author's. It names only the file if the compiler
// has lost the line, and is empty in library code.
func (s sources) position(l stacktrace.Location) (position string, hasLine bool) {
	if l.Directory != s.directory {
		return "", false
	}
	for _, line := range l.Lines {
		switch name := s.name(line.File); {
		case name != "" && line.Line > 0:
			return fmt.Sprintf("%s:%d", name, line.Line), true
		case position == "":
			position = name
		}
	}
	return position, false
}

// name returns the short name of one of the author's files, and "" for any other.
func (s sources) name(file string) string {
	name, known := s.names[file]
	if known {
		return name
	}
	slashed := path.Clean(strings.ReplaceAll(file, `\`, "/"))
	name, isBelow := strings.CutPrefix(slashed, strings.ReplaceAll(s.directory, `\`, "/")+"/")
	switch {
	case libraryFile.MatchString(slashed):
		name = ""
	case !isBelow && path.IsAbs(name):
		name = path.Base(name)
	}
	s.names[file] = name
	return name
}
