package record

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const cddlFile = "../../docs/reference/records.cddl"

// TestCDDL checks that docs/reference/records.cddl matches the Go types.
func TestCDDL(t *testing.T) {
	want := cddl()
	if *update {
		if err := os.WriteFile(cddlFile, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(cddlFile)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(have, want) {
		t.Errorf("%s is out of date: run go test ./ledger/record -run TestCDDL -update", cddlFile)
	}
}

const cddlIntro = `; The Idlemesh records in CDDL (RFC 8610). This file is generated from the code by
; go test ./ledger/record -run TestCDDL -update. Every record uses the core deterministic
; CBOR encoding, and any other encoding is rejected. See records.md for the meaning of the
; fields and ledger.md for how records are signed.

`

// rootTypes returns the top-level record types: those signed on their own and those sent encrypted.
func rootTypes() []reflect.Type {
	return []reflect.Type{
		reflect.TypeFor[Signed[Entry]](), reflect.TypeFor[Leaf](), reflect.TypeFor[Signed[Mesh]](),
		reflect.TypeFor[Signed[Advert]](), reflect.TypeFor[Signed[Delivery]](),
		reflect.TypeFor[Body](), reflect.TypeFor[Tree](), reflect.TypeFor[Manifest](),
	}
}

func cddl() []byte {
	w := &cddlWriter{done: map[string]bool{}}
	w.WriteString(cddlIntro)
	for _, n := range rootTypes() {
		w.name(n)
	}
	for len(w.todo) > 0 {
		t := w.todo[0]
		w.todo = w.todo[1:]
		w.rule(t)
	}
	return w.Bytes()
}

type cddlWriter struct {
	bytes.Buffer
	done map[string]bool
	todo []reflect.Type
}

// name returns the CDDL name of a Go type. If the type has no CDDL rule yet, it is queued so that one is generated.
func (w *cddlWriter) name(t reflect.Type) string {
	n := cddlName(t)
	if !w.done[n] {
		w.done[n] = true
		w.todo = append(w.todo, t)
	}
	return n
}

func cddlName(t reflect.Type) string {
	if inner, ok := signedType(t); ok {
		return "signed-" + cddlName(inner)
	}
	if t == reflect.TypeFor[Raw]() {
		return "signed-Entry"
	}
	return t.Name()
}

// signedType returns the record inside a Signed.
func signedType(t reflect.Type) (reflect.Type, bool) {
	if t.Kind() != reflect.Struct || !strings.HasPrefix(t.Name(), "Signed[") {
		return nil, false
	}
	f, _ := t.FieldByName("Value")
	return f.Type, true
}

func (w *cddlWriter) rule(t reflect.Type) {
	name := cddlName(t)
	inner, signed := signedType(t)
	switch {
	case signed:
		typ := reflect.Zero(inner).Interface().(Record).Type()
		fmt.Fprintf(w,
			"%s = #6.18([bstr .cbor {1: -19, 4: bstr .size 32, 16: %q}, {}, bstr .cbor %s, bstr .size 64])\n\n",
			name, typ, w.name(inner))
	case t.Kind() == reflect.Struct:
		w.structure(name, t)
	default:
		fmt.Fprintf(w, "%s = %s\n\n", name, w.kind(t))
	}
}

func (w *cddlWriter) structure(name string, t reflect.Type) {
	var fields []string
	open, shut := "{", "}"
	for _, f := range members(t) {
		key, opts, _ := strings.Cut(f.Tag.Get("cbor"), ",")
		switch {
		case f.Name == "_":
			open, shut = "[", "]"
			continue
		case key == "": // A field without a key belongs to a struct that is encoded as an array.
			fields = append(fields, fmt.Sprintf("  %s: %s,\n", f.Name, w.of(f.Type)))
			continue
		}
		maybe := ""
		if strings.Contains(opts, "omit") {
			maybe = "? "
		}
		fields = append(fields,
			fmt.Sprintf("  %s%s: %s%s, ; %s\n", maybe, key, w.of(f.Type), orNil(f.Type, maybe == ""), f.Name))
	}
	if old, ok := legacyForms[t]; ok {
		shut += " / " + w.name(old)
	}
	fmt.Fprintf(w, "%s = %s\n%s%s\n\n", name, open, strings.Join(fields, ""), shut)
}

// legacyForms maps a record type to an older format that existing logs still contain.
var legacyForms = map[reflect.Type]reflect.Type{reflect.TypeFor[Receipt](): reflect.TypeFor[legacyReceipt]()}

// members returns a record's fields sorted by CBOR key, flattening embedded structs that have no key.
func members(t reflect.Type) (list []reflect.StructField) {
	for f := range t.Fields() {
		switch {
		case f.Anonymous && f.Tag == "":
			list = append(list, members(f.Type)...)
		case f.IsExported() || f.Name == "_":
			list = append(list, f)
		}
	}
	key := func(f reflect.StructField) int {
		n, _ := strconv.Atoi(strings.Split(f.Tag.Get("cbor"), ",")[0])
		return n
	}
	slices.SortStableFunc(list, func(a, b reflect.StructField) int {
		if key(a) < 0 || key(b) < 0 {
			return cmp.Compare(key(b), key(a))
		}
		return cmp.Compare(key(a), key(b))
	})
	return list
}

// of returns the CDDL type expression for a field of type t.
func (w *cddlWriter) of(t reflect.Type) string {
	_, signed := signedType(t)
	switch {
	case t.Kind() == reflect.Pointer:
		return w.of(t.Elem())
	case signed || t == reflect.TypeFor[Raw]():
		return "bstr .cbor " + w.name(t)
	case t.PkgPath() != "":
		return w.name(t)
	}
	return w.kind(t)
}

// orNil returns the CDDL alternative " / nil" for a slice or map field, because a nil value encodes as CBOR null.
func orNil(t reflect.Type, may bool) string {
	if may && (t.Kind() == reflect.Slice || t.Kind() == reflect.Map) && t != reflect.TypeFor[Raw]() {
		return " / nil"
	}
	return ""
}

// kind returns the CDDL for a type that is not a struct.
func (w *cddlWriter) kind(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		return fmt.Sprintf("uint .size %d", t.Bits()/8)
	case reflect.Uint64:
		return "uint"
	case reflect.Int64:
		return "int"
	case reflect.Bool, reflect.String, reflect.Float64:
		return map[reflect.Kind]string{reflect.Bool: "bool", reflect.String: "tstr", reflect.Float64: "float"}[t.Kind()]
	case reflect.Array:
		return fmt.Sprintf("bstr .size %d", t.Len())
	case reflect.Map:
		return fmt.Sprintf("{* %s => %s}", w.of(t.Key()), w.of(t.Elem()))
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "bstr"
		}
		return fmt.Sprintf("[* %s]", w.of(t.Elem()))
	}
	panic("no CDDL for " + t.String())
}
