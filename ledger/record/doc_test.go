package record

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write docs/reference/records.md from the code")

const recordsFile = "../../docs/reference/records.md"

// TestRecordsDocument checks that docs/reference/records.md matches the Go types and their comments.
func TestRecordsDocument(t *testing.T) {
	want := recordsDocument(t)
	if *update {
		if err := os.WriteFile(recordsFile, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(recordsFile)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(have, want) {
		t.Errorf("%s is out of date: run go test ./ledger/record -run TestRecordsDocument -update", recordsFile)
	}
}

const recordsIntro = `# Records, field by field

This file is generated from the code by
` + "`go test ./ledger/record -run TestRecordsDocument -update`" + `, and that test fails when
the file is out of date. [ledger.md](ledger.md) describes how records are encoded and signed.

A record is a CBOR map, and the first column of each table gives the map key. An optional
field is omitted when it is zero. NodeID, Ref and PublicKey are 32-byte strings. Amount
(µcredits), Work (nanoseconds of the reference GPU), Millis (milliseconds, either since 1970
or as a duration) and the enumerations are integers. Signed[X] is a byte string that contains
a complete signed X. A list of one-byte numbers is encoded as a byte string.
`

// recordSources returns the files that define records, in the document's order. Files that the list lacks come last.
func recordSources(t *testing.T) []string {
	names := []string{
		"entry.go", "money.go", "keys.go", "supervise.go", "evidence.go", "dispute.go", "reservation.go", "job.go",
		"trade.go", "mesh.go", "level.go", "members.go", "check.go", "rent.go", "ban.go", "observation.go", "badge.go",
		"record.go",
	}
	all, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range all {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		isRecord := bytes.Contains(source, []byte("keyasint")) && !strings.HasSuffix(name, "_test.go")
		if isRecord && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func recordsDocument(t *testing.T) []byte {
	b := bytes.NewBufferString(recordsIntro)
	set := token.NewFileSet()
	for _, name := range recordSources(t) {
		f, err := parser.ParseFile(set, name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range f.Decls {
			if g, ok := d.(*ast.GenDecl); ok {
				document(b, g)
			}
		}
	}
	return b.Bytes()
}

func document(b *bytes.Buffer, g *ast.GenDecl) {
	if g.Tok == token.CONST {
		enumeration(b, g)
		return
	}
	for _, s := range g.Specs {
		ts, ok := s.(*ast.TypeSpec)
		if !ok {
			return
		}
		st, ok := ts.Type.(*ast.StructType)
		if !ok || !ts.Name.IsExported() {
			return
		}
		fmt.Fprintf(b, "\n## %s\n\n%s\n| key | field | type | meaning |\n|---|---|---|---|\n",
			ts.Name.Name, g.Doc.Text())
		for i, f := range st.Fields.List {
			if len(f.Names) == 0 { // An embedded field is named after its type.
				f.Names = []*ast.Ident{f.Type.(*ast.Ident)}
			}
			if name := f.Names[0]; name.IsExported() {
				row(b, i, f)
			}
		}
	}
}

func row(b *bytes.Buffer, i int, f *ast.Field) {
	var tag reflect.StructTag
	if f.Tag != nil {
		tag = reflect.StructTag(strings.Trim(f.Tag.Value, "`"))
	}
	name := f.Names[0].Name
	key, _, _ := strings.Cut(tag.Get("cbor"), ",")
	note := strings.TrimSpace(f.Doc.Text() + f.Comment.Text())
	note = strings.Join(strings.Fields(note), " ")
	if strings.Contains(tag.Get("cbor"), "omit") {
		note = strings.TrimSpace(note + " (optional)")
	}
	fmt.Fprintf(b, "| %s | %s | `%s` | %s |\n",
		cmp.Or(key, fmt.Sprintf("[%d]", i-1)), name, types.ExprString(f.Type), note)
}

// enumeration lists the constants of a group that starts with iota or a number.
func enumeration(b *bytes.Buffer, g *ast.GenDecl) {
	first := g.Specs[0].(*ast.ValueSpec)
	if first.Type == nil || len(g.Specs) < 2 || types.ExprString(first.Values[0]) == "1 << iota" {
		return
	}
	from := 1
	if types.ExprString(first.Values[0]) == "iota" {
		from = 0
	}
	fmt.Fprintf(b, "\n%s is one of", types.ExprString(first.Type))
	for i, s := range g.Specs {
		v := s.(*ast.ValueSpec)
		sep, note := ";", strings.TrimSpace(v.Comment.Text())
		if i == 0 {
			sep = ":"
		}
		if note != "" {
			note = " (" + note + ")"
		}
		fmt.Fprintf(b, "%s %d %s%s", sep, from+i, v.Names[0].Name, note)
	}
	b.WriteString(".\n")
}
