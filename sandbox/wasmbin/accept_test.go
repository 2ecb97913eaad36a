package wasmbin

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/tetratelabs/wazero"
)

// exporting returns a module that exports one function with the given name and type.
func exporting(export, typ string, tables, body []byte) []byte {
	return file(sec(1, "\x01\x60", typ), sec(3, "\x01\x00"), tables, sec(7, 1, name(export), "\x00\x00"),
		sec(10, 1, len(body), body))
}

// TestValidModulesRun covers modules that the specification allows but an overly strict scan might reject.
func TestValidModulesRun(t *testing.T) {
	step := func(tables []byte, code ...any) []byte {
		return exporting("step", "\x00\x01\x7f", tables, cat(i64s(4), cat(code...), "\x0b"))
	}
	grow := func(table, by []byte) []byte { return step(sec(4, "\x01\x70", table), "\xd0\x70", by, "\xfc\x0f\x00") }
	names := func(parts ...any) []byte { return cat(step(nil, i32c(7)), sec(0, name("name"), cat(parts...))) }
	b := newHarness(t, false)
	for what, tc := range map[string]struct {
		wasm []byte
		want int32
	}{
		"table grows to the bound":   {grow(cat(0, 7), cat(i32c(1<<20-7))), 7},
		"table grows no further":     {grow(cat(0, 7), cat(i32c(1<<20-6))), -1},
		"table with a huge maximum":  {grow(cat(1, 7, 1<<30), cat(i32c(1<<20))), -1},
		"table with a small maximum": {grow(cat(1, 7, 8), cat(i32c(2))), -1},
		"24,615 targets": {
			step(nil, "\x02\x40\x41\x00\x0e", 24_615, times(24_616, "\x00"), "\x0b", i32c(7)), 7,
		},
		"names cut off":          {names("\x01\x03\x01\x00\x05"), 7},
		"subsection cut off":     {names("\x01\x09\x00"), 7},
		"2^32-1 names":           {names("\x01\x05", 1<<32-1), 7},
		"name that is not UTF-8": {names("\x01\x04\x01\x00\x01\xff"), 7},
		"names twice":            {cat(names("\x00\x02\x01m"), sec(0, name("name"), "\x00\x02\x01n")), 7},
		"empty custom section":   {cat(names(), sec(0, name("other"))), 7},
	} {
		t.Run(what, func(t *testing.T) {
			out, _, err := Rewrite(tc.wasm, Rules{Runnable: true})
			if err != nil {
				t.Fatal(err)
			}
			m, err := b.rt.InstantiateWithConfig(t.Context(), out, wazero.NewModuleConfig().WithName(""))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := m.ExportedFunction("step").Call(t.Context()); err != nil || int32(got[0]) != tc.want {
				t.Errorf("step = %v, %v; want %d", got, err, tc.want)
			}
		})
	}
}

// TestManyJoins checks that a function with 13,000 control-flow merge points is accepted. The Go compiler emits that
// many for the switch statement of a parser with about 800 rules.
func TestManyJoins(t *testing.T) {
	refused(t, code(cat("\x00", times(13_000, "\x41\x00\x04\x40\x0b"), "\x0b")), "")
}

func TestEntry(t *testing.T) {
	for _, tc := range []struct {
		export, typ string
		want        error
	}{
		{"_start", "\x00\x00", nil}, {"main", "\x00\x00", ErrEntry}, {"_start", "\x00\x01\x7f", ErrEntry},
		{"step", "\x00\x00", ErrEntry}, {"step", "\x00\x01\x7e", ErrEntry}, {"step", "\x01\x7f\x01\x7f", ErrEntry},
	} {
		if _, err := Scan(exporting(tc.export, tc.typ, nil, cat("\x00\x00\x0b")),
			Rules{Runnable: true}); !errors.Is(err, tc.want) {
			t.Errorf("%s of type %x: %v, want %v", tc.export, tc.typ, err, tc.want)
		}
	}
}

func TestLimitsAreStated(t *testing.T) {
	doc, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	stated := func(row string) {
		if !strings.Contains(strings.ReplaceAll(string(doc), ",", ""), strings.ReplaceAll("| "+row+" |", ",", "")) {
			t.Errorf("the table of limits has no row %q", row)
		}
	}
	for what, n := range map[string]int{"types": maxTypes, "parameters and results of all types": maxTypeValues,
		"parameters, or results, of a type": maxArity,
		"imports":                           maxImports, "functions": maxFunctions, "tables": maxTables,
		"globals": maxGlobals,
		"exports": maxExports, "element segments": maxElements,
		"entries of all element segments": maxEntries, "data segments": maxDatas, "custom sections": maxCustoms,
		"bytes of an import's or export's name": maxName,
		"targets of one br_table":               maxTargets, "nested blocks": maxNesting,
		"bytes of a function": maxBody} {
		stated(what + " | " + strconv.Itoa(n))
	}
	for _, b := range budgets {
		stated(b.what + " | " + strconv.Itoa(b.function) + " a function; " + strconv.Itoa(b.module) + " in all")
	}
}
