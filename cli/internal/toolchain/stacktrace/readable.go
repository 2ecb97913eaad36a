package stacktrace

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	librarySource = regexp.MustCompile(`\blibrary/(std|core|alloc|panic_abort)/src/`)
	startFunction = regexp.MustCompile(`^std::(rt::lang_start|.*::_+rust_begin_short_backtrace)`)
	panicFunction = regexp.MustCompile(`^(__rustc::)?(__rust_start_panic|__rust_abort|rust_panic|rust_begin_unwind)\(|` +
		`^(std|core)::panicking::(panic|begin_panic|rust_panic|assert_failed)|` +
		`^std::.*::(_+rust_end_short_backtrace|abort_internal)\(|^std::process::abort\(|` +
		`^core::(option|result)::(unwrap|expect)_failed`)
)

// A frame is a function's line in a trace, and the source lines below it.
type frame struct {
	function string
	sources  []string
}

// Readable formats the frames that Cut returns for display. It demangles Rust's names, and folds each run of frames
// that only panic or start the program into one line. Source lines keep their two tabs. The result is not sanitized.
func Readable(frames string) string {
	var out strings.Builder
	for rest := parseFrames(frames); len(rest) > 0; {
		role := rest[0].runtimeRole()
		n := 1
		for role != "" && n < len(rest) && rest[n].runtimeRole() == role {
			n++
		}
		if n > 1 {
			fmt.Fprintf(&out, "… %d frames of Rust's %s\n", n, role)
		} else {
			out.WriteString(rest[0].function + strings.Join(rest[0].sources, ""))
		}
		rest = rest[n:]
	}
	return out.String()
}

func parseFrames(text string) (frames []frame) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "\t\t") && len(frames) > 0 {
			last := &frames[len(frames)-1]
			last.sources = append(last.sources, line)
			continue
		}
		frames = append(frames, frame{function: readableFunction(line)})
	}
	return frames
}

// readableFunction demangles a function's line. Wazero starts it with the module's name, which may be empty, and a dot.
func readableFunction(line string) string {
	line = strings.TrimPrefix(line, "\t")
	if _, function, named := strings.Cut(line, ".wasm."); named {
		line = function
	}
	line = strings.TrimPrefix(line, ".")
	if symbol, signature, ok := strings.Cut(line, "("); ok {
		return Demangle(symbol) + "(" + signature
	}
	return line
}

// runtimeRole names the part of Rust's runtime that the frame belongs to. It returns "" for any other frame, and for
// one into which the user's code was inlined.
func (f frame) runtimeRole() string {
	switch {
	case slices.ContainsFunc(f.sources, func(line string) bool { return !librarySource.MatchString(line) }):
		return ""
	case panicFunction.MatchString(f.function):
		return "panic machinery"
	case startFunction.MatchString(f.function):
		return "startup code"
	}
	return ""
}
