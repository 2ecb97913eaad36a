package oip

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// identity declares a model whose output is its input.
func identity(t onnx.DataType, shape ...int) pipeline.Spec {
	x := []pipeline.TensorInfo{{Name: "x", Type: t, Shape: shape}}
	return pipeline.Spec{Inputs: x, Outputs: x}
}

func TestElementsOfEveryType(t *testing.T) {
	for datatype, c := range map[onnx.DataType]struct{ text, hex string }{
		onnx.Bool: {"true,false", "0100"}, onnx.Int8: {"-128,1", "8001"}, onnx.Uint8: {"255,1", "ff01"},
		onnx.Int16: {"-2,1", "feff0100"}, onnx.Uint16: {"65535,1", "ffff0100"},
		onnx.Int32: {"-2,1", "feffffff01000000"}, onnx.Uint32: {"4294967295,1", "ffffffff01000000"},
		onnx.Int64:   {"-9223372036854775807,1", "01000000000000800100000000000000"},
		onnx.Uint64:  {"18446744073709551615,1", "ffffffffffffffff0100000000000000"},
		onnx.Float16: {"-2,0.5", "00c00038"}, onnx.BFloat16: {"-2,0.5", "00c0003f"},
		onnx.Float32: {"0.1,1", "cdcccc3d0000803f"}, onnx.Float64: {"0.1,1", "9a9999999999b93f000000000000f03f"},
	} {
		head := fmt.Sprintf(`{"name":"x","datatype":%q,"shape":[1,2],"data":`, Datatype(datatype))
		q, err := ParseRequest([]byte(`{"id":"7","inputs":[`+head+"[ ["+c.text+"]\n]}]}"), "", identity(datatype))
		if err != nil || fmt.Sprintf("%x", q.Inputs[0].Data) != c.hex {
			t.Fatalf("%v: got %x, %v", datatype, q.Inputs, err)
		}
		want := `{"model_name":"m","model_version":"1","id":"7","parameters":{"cost":2},"outputs":[` + head + "[" +
			c.text + "]}]}"
		if got, binary, err := q.Respond("m", q.Inputs, 2); err != nil || string(got) != want || binary != nil {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

const binaryInput = `"inputs":[{"name":"x","datatype":"FP16","shape":[2],"parameters":{"binary_data_size":4}}]`

func TestBinaryTensors(t *testing.T) {
	const infinities = "\x00\x7c\x00\xfc"
	const all, one = `"parameters":{"binary_data_output":true}`, `"outputs":[{"name":"x","parameters":{"binary_data":`
	for options, want := range map[string]string{
		all:                          `"binary_data_size":4`,
		one + "true}}]":              `"binary_data_size":4`,
		all + "," + one + "false}}]": "JSON cannot",
	} {
		header := "{" + binaryInput + "," + options + "}"
		q, err := ParseRequest([]byte(header+infinities), strconv.Itoa(len(header)), identity(onnx.Float16, -1))
		if err != nil {
			t.Fatal(err)
		}
		got, binary, err := q.Respond("m", q.Inputs, 0)
		if !strings.Contains(fmt.Sprint(string(got), err), want) || err == nil && string(binary[0]) != infinities {
			t.Errorf("%s: got %s, %x, %v", options, got, binary, err)
		}
		for _, outputs := range [][]protocol.Tensor{nil, {{Name: "x", Type: 99}}, {{Name: "x", Type: 1}}} {
			if _, _, err := q.Respond("m", outputs, 0); err != ErrInvalidOutputs {
				t.Errorf("got %v for the outputs %v", err, outputs)
			}
		}
	}
}

func TestInvalidRequests(t *testing.T) {
	const valid = `{"name":"x","datatype":"INT8","shape":[1,2],"data":[1,2]}`
	edit := func(old, edited string) string { return `{"inputs":[` + strings.Replace(valid, old, edited, 1) + `]}` }
	for _, c := range []struct{ want, body, binary string }{
		{"must start with JSON", "", ""},
		{"not an inference request", "[]", ""},
		{`input "x" is missing; the model takes INT8 [-1 2]`, "{}", ""},
		{`the model has only ["x"]`, edit(`"x"`, `"y"`), ""},
		{"given twice", edit("{", valid+",{"), ""},
		{"it is FP32 [1 2]", edit("INT8", "FP32"), ""},
		{"it is INT8 [2]", edit("[1,2]", "[2]"), ""},
		{"shape is invalid", edit("[1,2]", "[-1,2]"), ""},
		{"more than 64 MiB", edit("[1,2]", "[40000000,2]"), ""},
		{"more than 1024 items", edit("[1,2]", "["+strings.Repeat("1,", 1024)+"2]"), ""},
		{"has 2 elements, but its shape needs 4", edit("[1,2]", "[2,2]"), ""},
		{"more than the 2 elements", edit("2]}", "2,3]}"), ""},
		{"128 is not a valid INT8", edit("2]}", "128]}"), ""},
		{"needs an array", edit(`"data"`, `"other"`), ""},
		{"the body has 1 left", edit(`"data":[1,2]`, `"parameters":{"binary_data_size":2}`), "a"},
		{"1 bytes more", edit(`"data":[1,2]`, `"parameters":{"binary_data_size":2}`), "abc"},
		{"shared memory", edit(`"data":[1,2]`, `"parameters":{"shared_memory_region":"r"}`), ""},
		{`output "y"`, `{"outputs":[{"name":"y"}],` + edit("", "")[1:], ""},
		{"requested twice", `{"outputs":[{"name":"x"},{"name":"x"}],` + edit("", "")[1:], ""},
	} {
		_, err := ParseRequest([]byte(c.body+c.binary), strconv.Itoa(len(c.body)), identity(onnx.Int8, -1, 2))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.100s: got %v, want %s", c.body, err, c.want)
		}
	}
}

func FuzzParseRequest(f *testing.F) {
	f.Add([]byte("{"+binaryInput+"}abcd"), strconv.Itoa(len(binaryInput)+2), uint8(onnx.Float16))
	f.Add([]byte(`{"inputs":[{"name":"x","datatype":"INT32","shape":[1,2],"data":[[1,2]]}]}`), "", uint8(onnx.Int32))
	f.Fuzz(func(t *testing.T, body []byte, length string, datatype uint8) {
		q, err := ParseRequest(body, length, identity(onnx.DataType(datatype)))
		if err == nil {
			_, _, err = q.Respond("m", q.Inputs, 0)
		}
		if err == ErrInvalidOutputs {
			t.Error("an accepted input is not a valid tensor")
		}
	})
}
