//go:build slow && !race && linux

package huggingface_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/modeltest"
)

const (
	memoryCap = 768 << 20 // for the whole process, including the hostile file itself
	caseEnv   = "IDLEMESH_TEST_HOSTILE_FILE"
)

// A hostileFile replaces one file of a valid repository with head, copies of unit, and tail.
type hostileFile struct {
	name, file       string
	head, unit, tail string // a unit that contains %d is numbered
	size             int    // the copies fill about this many bytes
	want             string // in the error
}

func hostileFiles() []hostileFile {
	const (
		config, index      = "config.json", "model.safetensors.index.json"
		tokenizer, weights = "tokenizer.json", "model.safetensors"
		full, model        = huggingface.MaxFileSize - 1<<17, `{"model":{"type":"BPE","vocab":`
	)
	nested := strings.Repeat(`{"":`, 9000) + "0" + strings.Repeat("}", 9000)
	return []hostileFile{
		{"truncated config", config, `{"architectures":[`, `"",`, "", 4<<20 - 99, "unexpected end"},
		{"oversized config", config, "{", " ", "}", 5 << 20, "4 MiB"},
		{"deep config", config, `{"rope_scaling":`, "[", "", 1 << 20, "max depth"},
		{"long list in config", config, `{"eos_token_id":[`, "0,", "0]}", 4<<20 - 99, "model_type"},
		{"truncated index", index, `{"weight_map":{`, `"%d":"a",`, "", 1 << 20, "unexpected end"},
		{"oversized index", index, "{", " ", "}", 17 << 20, "16 MiB"},
		{"cyclic index", index, `{"weight_map":{"a":"` + index, "", `"}}`, 0, "not a safetensors file"},
		{"many shards", index, `{"weight_map":{`, `"%[1]d":"%[1]d",`, `"":""}}`, 16<<20 - 99, "want 1 to 512"},
		{"truncated tokenizer", tokenizer, model + "{", `"%d":0,`, "", 1 << 20, "unexpected end"},
		{"oversized tokenizer", tokenizer, "{", " ", "}", full + 1<<20, "64 MiB"},
		{"deep tokenizer", tokenizer, "", `{"normalizers":[`, "", 1 << 20, "max depth"},
		{"many values", tokenizer, `{"added_tokens":[`, "{},", "{}]}", full, "values"},
		{"many added tokens", tokenizer, `{"added_tokens":[`, "{},", "{}]}", 6<<20 - 99, "no vocabulary"},
		{"many tokens", tokenizer, model + "{", `"%029d":0,`, `"":-1}}}`, full, "has ID -1"},
		{"nested scores", tokenizer, model + "[", "[" + nested + ",0],", "[]]}}", full, "token with a score"},
		{"invalid UTF-8 in a token", tokenizer, model + `{"`, "\xff", `":-1}}}`, full, "not UTF-8"},
		{"truncated header", weights, "{", `"%d":{},`, "", 1 << 16, "header"},
		{"oversized header", weights, "{", " ", "}", 65 << 20, "invalid header"},
		{"many tensors", weights, "{", `"%d":{},`, `"":{}}`, 4 << 20, "65536 tensors"},
		{"long shape", weights, `{"a":{"shape":[`, "1,", "1]}}", full, "1024 bytes"},
		{"invalid UTF-8 in a name", weights, `{"`, "\xff", `":{}}`, full, "invalid UTF-8"},
		{"long name", weights, `{"`, "a", `":{}}`, full, "1024 bytes"},
	}
}

func (h hostileFile) content() []byte {
	b := append(make([]byte, 8, h.size+1<<17), h.head...)
	if strings.Contains(h.unit, "%") {
		for i := 0; len(b) < h.size; i++ {
			b = fmt.Appendf(b, h.unit, i)
		}
	} else {
		for chunk := bytes.Repeat([]byte(h.unit), 1+16/(len(h.unit)+1)); len(b) < h.size; {
			b = append(b, chunk...)
		}
	}
	b = append(b, h.tail...)
	if h.file != "model.safetensors" {
		return b[8:]
	}
	binary.LittleEndian.PutUint64(b, uint64(len(b)-8))
	return b
}

// TestHostileFilesFailUnderAMemoryCap reads each file in a child process that the kernel limits to memoryCap.
//
// Slow: Each case writes and parses a huge file in a process of its own.
func TestHostileFilesFailUnderAMemoryCap(t *testing.T) {
	name := os.Getenv(caseEnv)
	for _, h := range hostileFiles() {
		if name == h.name {
			h.readUnderCap(t)
		} else if name == "" {
			t.Run(h.name, func(t *testing.T) {
				t.Parallel()
				child := exec.Command(os.Args[0], "-test.run=^TestHostileFilesFailUnderAMemoryCap$")
				// Thread stacks count against the limit, so their number must not depend on the machine.
				child.Env = append(os.Environ(), caseEnv+"="+h.name, "GOGC=100", "GOMEMLIMIT=off", "GOMAXPROCS=2")
				if out, err := child.CombinedOutput(); err != nil {
					t.Errorf("%v: %.500s", err, out)
				}
			})
		}
	}
}

func (h hostileFile) readUnderCap(t *testing.T) {
	if err := syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: memoryCap, Max: memoryCap}); err != nil {
		t.Fatal(err)
	}
	if _, err := syscall.Mmap(-1, 0, memoryCap, syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON); err == nil {
		t.Fatal("the kernel does not enforce the limit")
	}
	files := modeltest.Repository(t, "llama")
	files[h.file] = h.content()
	_, err := modeltest.TryConvert(files)
	if !errors.Is(err, gguf.ErrFormat) || !strings.Contains(err.Error(), h.want) || len(err.Error()) > 1000 {
		t.Errorf("%.300v, want a short error with %q", err, h.want)
	}
	if h.file == "tokenizer.json" && h.size <= 1<<20 { // The large files would only repeat the same parser's work.
		if _, err := hftokenizer.Read(bytes.NewReader(files[h.file])); err == nil {
			t.Error("hftokenizer accepts the file")
		}
	}
}
