package wasmbin

import (
	"reflect"
	"testing"
)

func TestListDecodesFunctionsAndData(t *testing.T) {
	const body = "\x00" + "\x02\x40" + "\x41\x07" + "\x28\x02\x80\x08" + "\x10\x00" + "\x0b\x0b"
	module := []byte(header)
	for _, s := range []struct {
		id      byte
		content string
	}{
		{1, "\x01\x60\x01\x7f\x00"}, {2, "\x01\x01m\x03log\x00\x00"}, {3, "\x01\x00"}, {5, "\x01\x00\x01"},
		{7, "\x01\x01f\x00\x01"}, {10, "\x01\x0d" + body}, {11, "\x02\x01\x01p\x00\x41\x80\x08\x0b\x02hi"},
		{0, "\x04name\x01\x06\x01\x01\x03own\x09\x0a\x01\x01\x07.rodata"},
	} {
		module = appendSection(module, s.id, []byte(s.content))
	}
	l, err := List(module)
	if err != nil {
		t.Fatal(err)
	}
	functions := []ListedFunction{{Name: "log", Params: 1, Import: &Import{"m", "log"}}, {Name: "own", Params: 1}}
	segments := []Segment{{Name: ".rodata", Address: 1024, Data: []byte("hi")}}
	if !reflect.DeepEqual(l.Functions, functions) || !reflect.DeepEqual(l.Segments, segments) || l.Exports["f"] != 1 {
		t.Errorf("got %+v", l)
	}
	locals, code := l.Body(1)
	load := Instruction{Opcode: 0x28, Operand: 1024, Address: 7, Bytes: []byte(body[5:9])}
	if len(locals) != 1 || len(code) != 6 || !reflect.DeepEqual(code[2], load) {
		t.Errorf("the locals are %x, and the code is %+v", locals, code)
	}
	if _, err := List(module[:30]); err == nil {
		t.Error("a truncated module is accepted")
	}
}
