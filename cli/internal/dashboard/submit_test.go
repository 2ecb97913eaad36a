package dashboard

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime/multipart"
	"net/http/httptest"
	"strings"
	"testing"

	"idlemesh/cli/internal/localnode"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/finetune"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// emptyModule exports a memory and an empty _start.
const emptyModule = "\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x02\x01\x00\x05\x03\x01\x00\x01" +
	"\x07\x13\x02\x06memory\x02\x00\x06_start\x00\x00\x0a\x04\x01\x02\x00\x0b"

func TestFormRefusesTheNamesThatTheCommandRefuses(t *testing.T) {
	for name, isRefused := range map[string]bool{
		"a/b": true, `a\b`: true, "..": true, "a\x00": true, "caf\xe9": true, "café 1.csv": false,
	} {
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		io.WriteString(must(form.CreateFormFile("module", "m.wasm")), emptyModule)
		io.WriteString(must(form.CreateFormFile("input", "data")), "1")
		form.WriteField("input-name", name)
		form.Close()
		r := httptest.NewRequest("POST", "/", &body)
		r.Header.Set("Content-Type", form.FormDataContentType())
		if _, err := readJob(r); strings.Contains(fmt.Sprint(err), "invalid input name") != isRefused {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

func TestFormWarnsOfUnusedKeys(t *testing.T) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	// The name of a custom section marks the module as finetune.
	const n = len(finetune.Signature)
	fmt.Fprintf(must(form.CreateFormFile("module", "m.wasm")), "%s\x00%c%c%s", emptyModule, n+1, n, finetune.Signature)
	modeltest.Small("llama", gguf.Q8).Write(must(form.CreateFormFile("input", "model")))
	io.WriteString(must(form.CreateFormFile("input", "data")), `{"prompt":"a","completion":"b","score":1}`)
	form.Close()
	// With enough memory requested, the checks do not wait for a provider.
	r := httptest.NewRequest("POST", "/?min-vram=8GiB&arg=-length%3D16&stop-on-warning=on", &body)
	r.Header.Set("Content-Type", form.FormDataContentType())
	h := newHome(t.TempDir())
	h.start(t, nil)
	defer h.stop()
	check := func(_ context.Context, cl *client.Client, _ record.NodeID) error {
		got := fmt.Sprint(new(Dashboard).submit(httptest.NewRecorder(), r, cl))
		if !strings.Contains(got, `"score"`) {
			t.Error(got)
		}
		r.Form.Del("stop-on-warning")
		return checkJob(r, cl, must(readJob(r)))
	}
	if err := h.Own(t.Context(), h.node.Mesh, localnode.EmbeddedBase(h.Home), check); err != nil {
		t.Errorf("without the checkbox: %v", err)
	}
}
