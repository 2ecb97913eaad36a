package catalogue

import (
	"bytes"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

// A fakeHub serves the repository o/r to the holder of a token, and lists it in pages of four files.
type fakeHub struct {
	Hub
	files map[string][]byte

	mu       sync.Mutex
	faults   map[string][]http.HandlerFunc // replace the next responses for a file, or for "r", the repository
	requests []string                      // name and range of each requested file
}

func newFakeHub(t *testing.T, files map[string][]byte) *fakeHub {
	h := &fakeHub{files: files, faults: map[string][]http.HandlerFunc{}}
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	h.Hub = Hub{URL: server.URL, Token: "t", Dir: t.TempDir(), Progress: quiet, RetryDelay: time.Nanosecond}
	return h
}

func (h *fakeHub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	commit, base := strings.Repeat("0", 40), path.Base(r.URL.Path)
	name, isFile := strings.CutPrefix(r.URL.Path, "/o/r/resolve/"+commit+"/")
	h.mu.Lock()
	faults := h.faults[base]
	h.faults[base] = faults[min(1, len(faults)):]
	if isFile {
		h.requests = append(h.requests, base+" "+r.Header.Get("Range"))
	}
	h.mu.Unlock()
	switch {
	case r.Header.Get("Authorization") != "Bearer t":
		w.WriteHeader(http.StatusUnauthorized)
	case len(faults) > 0:
		faults[0](w, r)
	case r.URL.Path == "/api/models/o/r":
		fmt.Fprintf(w, `{"sha":%q,"cardData":{"license":"mit"}}`, commit)
	case r.URL.Path == "/api/models/o/r/tree/"+commit:
		h.listPage(w, r)
	case isFile:
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(h.files[name]))
	default:
		http.NotFound(w, r)
	}
}

func (h *fakeHub) listPage(w http.ResponseWriter, r *http.Request) {
	first, _ := strconv.Atoi(r.FormValue("cursor"))
	names := slices.Sorted(maps.Keys(h.files))[first:]
	if len(names) > 4 {
		names = names[:4]
		w.Header().Set("Link", fmt.Sprintf(`<http://%s%s?cursor=%d>; rel="next"`, r.Host, r.URL.Path, first+4))
	}
	page := make([]hubFile, len(names))
	for i, name := range names {
		b := h.files[name]
		blob := sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(b), b))
		page[i] = hubFile{Name: name, Size: int64(len(b)), BlobID: fmt.Sprintf("%x", blob)}
		if ext := path.Ext(name); ext == ".gguf" || ext == ".safetensors" {
			page[i].LFS.SHA256 = fmt.Sprintf("%x", sha256.Sum256(b))
		}
	}
	json.NewEncoder(w).Encode(page)
}

func (h *fakeHub) fail(name string, faults ...http.HandlerFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults[name] = faults
}

// requested returns the requests for files whose name starts with prefix, and forgets all requests.
func (h *fakeHub) requested(prefix string) (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all, h.requests = h.requests, nil
	return slices.DeleteFunc(all, func(r string) bool { return !strings.HasPrefix(r, prefix) })
}

func status(code int, retryAfter string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(code)
	}
}

// sendPart ignores the range, announces a whole file and sends only its first n bytes.
func sendPart(file []byte, n int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", fmt.Sprint(len(file)))
		w.Write(file[:n])
	}
}

func TestFetchAndConvertShardedRepository(t *testing.T) {
	h := newFakeHub(t, modeltest.Repository(t, "mixtral"))
	h.files["consolidated.safetensors"], h.files["onnx/model.onnx"] = []byte("unused"), []byte("unused")
	shown := map[string]bool{}
	h.Progress = func(what string, done, total int64) { shown[what] = done == total }
	dir, licence, err := h.Fetch(t.Context(), "hf:o/r")
	if err != nil || licence != "mit" || !shown["fetch 2/2"] || len(h.requested("consolidated")) > 0 {
		t.Fatalf("licence %q, progress %v, %v", licence, shown, err)
	}
	if _, _, err := h.Fetch(t.Context(), "hf:o/r"); err != nil || len(h.requested("")) > 0 {
		t.Errorf("the second call downloads again: %v", err)
	}
	c := Catalogue{Home: t.TempDir()}
	source := dir
	for _, mix := range []gguf.Mix{gguf.MixF16, gguf.MixQ80} { // The second conversion starts from GGUF.
		if source, err = c.Convert(t.Context(), source, mix, quiet); err != nil {
			t.Fatal(err)
		}
	}
	e, err := Describe(t.Context(), source, llm.BatchLimits{Texts: 1, Context: 8, Cache: 8}, quiet)
	if err != nil || e.Quantisation != "Q8_0" || NameOf(source) != "r-f16-q8_0" {
		t.Errorf("%s: %+v, %v", source, e, err)
	}
	if again, err := c.Convert(t.Context(), source, gguf.MixQ80, quiet); again != source || err != nil {
		t.Errorf("a file that has the mix was converted to %s, %v", again, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	_, err = c.Convert(ctx, dir, "", func(string, int64, int64) { cancel() })
	left, _ := filepath.Glob(filepath.Join(c.Downloads(), "*.part"))
	if !errors.Is(err, context.Canceled) || left != nil {
		t.Errorf("a cancelled conversion leaves %q, %v", left, err)
	}
}

func TestConvertChecksShapesBeforeWriting(t *testing.T) {
	c, dir := Catalogue{Home: t.TempDir()}, t.TempDir()
	for name, b := range modeltest.Repository(t, "llama") {
		b = bytes.Replace(b, []byte(`"num_hidden_layers": 2`), []byte(`"num_hidden_layers": 3`), 1)
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := c.Convert(t.Context(), dir, "", quiet)
	if written, _ := os.ReadDir(c.Downloads()); err == nil || !strings.Contains(err.Error(), "blk.2.") ||
		written != nil {
		t.Errorf("Convert = %v, and wrote %v", err, written)
	}
}

func TestFetchRetriesAndResumes(t *testing.T) {
	const name = "model.safetensors"
	h := newFakeHub(t, modeltest.Repository(t, "llama"))
	file := h.files[name]
	h.fail("r", status(429, "0"), func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	h.fail(name, append([]http.HandlerFunc{status(502, ""), sendPart(file, 1000), sendPart(file, 3000)},
		slices.Repeat([]http.HandlerFunc{status(503, "")}, 1+maxRetries)...)...)
	if _, _, err := h.Fetch(t.Context(), "hf:o/r"); err == nil || !strings.Contains(err.Error(), "503") {
		t.Fatalf("after %d retries: %v", maxRetries, err)
	}
	from := func(start int) string { return fmt.Sprintf("%s bytes=%d-%d", name, start, len(file)-1) }
	if got := slices.Compact(h.requested(name)); !slices.Equal(got, []string{from(0), from(1000), from(3000)}) {
		t.Errorf("requests %q", got)
	}
	_, _, err := h.Fetch(t.Context(), "hf:o/r")
	if got := h.requested(""); err != nil || !slices.Equal(got, []string{from(3000)}) {
		t.Errorf("the next run requests %q, %v", got, err)
	}
}

func TestFetchObeysRetryAfter(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"7": 7 * time.Second, "99999999": maxWait, "Fri, 01 Jan 2100 00:00:00 GMT": maxWait, "soon": time.Nanosecond,
	} {
		h := newFakeHub(t, nil)
		h.fail("r", status(429, header), status(404, ""))
		ctx, cancel := context.WithCancel(t.Context())
		var got time.Duration
		h.Retrying = func(_ error, wait time.Duration) {
			got = wait
			cancel()
		}
		if _, _, err := h.Fetch(ctx, "hf:o/r"); err == nil || got != want {
			t.Errorf("Retry-After %s waits %v, want %v; %v", header, got, want, err)
		}
		cancel()
	}
}

func TestFetchWaitsUntilTheRateLimitResets(t *testing.T) {
	for code, want := range map[int]time.Duration{429: 241 * time.Second, 503: time.Nanosecond} {
		h := newFakeHub(t, nil)
		h.fail("r", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("RateLimit", `"api";r=0;t=240`)
			w.WriteHeader(code)
		}, status(404, ""))
		ctx, cancel := context.WithCancel(t.Context())
		var got time.Duration
		h.Retrying = func(_ error, wait time.Duration) {
			got = wait
			cancel()
		}
		if _, _, err := h.Fetch(ctx, "hf:o/r"); err == nil || got != want {
			t.Errorf("status %d waits %v, want %v; %v", code, got, want, err)
		}
		cancel()
	}
}

func TestFetchRejectsWrongResponses(t *testing.T) {
	files := modeltest.Repository(t, "llama")
	send := func(b []byte) http.HandlerFunc { return sendPart(b, len(b)) }
	weights := files["model.safetensors"]
	for _, tc := range []struct {
		name, want string
		faults     []http.HandlerFunc
	}{
		{"model.safetensors", "checksum mismatch", []http.HandlerFunc{send(make([]byte, 2*len(weights)))}},
		{"config.json", "checksum mismatch", []http.HandlerFunc{send(bytes.ToUpper(files["config.json"]))}},
		{"model.safetensors", "fewer than", []http.HandlerFunc{send(weights[:9]), send(weights[:9])}},
		{"model.safetensors", "want one from byte 0", []http.HandlerFunc{status(206, "")}},
		{"config.json", "HF_TOKEN", []http.HandlerFunc{status(403, "")}},
		{"r", "no such model", []http.HandlerFunc{status(404, "")}},
		{"r", "invalid file list", []http.HandlerFunc{send([]byte("<html>"))}},
		{strings.Repeat("0", 40), "exceeds 20 pages", slices.Repeat([]http.HandlerFunc{
			func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Link", `<?again>; rel="next"`)
				fmt.Fprint(w, "[]")
			},
		}, maxPages)},
	} {
		h := newFakeHub(t, files)
		h.fail(tc.name, tc.faults...)
		if _, _, err := h.Fetch(t.Context(), "hf:o/r"); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", tc.name, err, tc.want)
		}
		if _, _, err := h.Fetch(t.Context(), "hf:o/r"); err != nil {
			t.Errorf("after %q: %v", tc.want, err)
		}
	}
}

func ggufParts(t *testing.T, m modeltest.Model) (whole, first, second []byte) {
	var b [3]bytes.Buffer
	if err := errors.Join(m.Write(&b[0]), m.Write(&b[1], &b[2])); err != nil {
		t.Fatal(err)
	}
	return b[0].Bytes(), b[1].Bytes(), b[2].Bytes()
}

func TestFetchRefusesBeforeDownloadingWeights(t *testing.T) {
	mamba, _, _ := ggufParts(t, modeltest.Small("mamba", gguf.Q8))
	for want, files := range map[string]map[string][]byte{
		`model_type is "gpt2"`:    {"config.json": []byte(`{"model_type": "gpt2"}`), "model.safetensors": mamba},
		`architecture is "mamba"`: {"model.gguf": mamba},
		"BertForQuestionAnswering": {
			"config.json":       []byte(`{"model_type": "bert", "architectures": ["BertForQuestionAnswering"]}`),
			"model.safetensors": mamba,
		},
		"neither GGUF": {"config.json": []byte("{}"), "pytorch_model.bin": mamba},
	} {
		h := newFakeHub(t, files)
		if _, _, err := h.Fetch(t.Context(), "hf:o/r"); !errors.Is(err, gguf.ErrFormat) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("Fetch = %v, want %q", err, want)
		}
		for _, r := range h.requested("model") {
			if r != "model.gguf bytes=0-262143" {
				t.Errorf("%s: requested %s", want, r)
			}
		}
	}
}

func TestFetchSelectsGGUF(t *testing.T) {
	m := modeltest.Small("llama", gguf.Q4)
	m.Values = map[string]any{"general.description": strings.Repeat("long ", 1<<17)} // The header takes two requests.
	whole, first, second := ggufParts(t, m)
	h := newFakeHub(t, map[string][]byte{
		"m-Q4_K_M.gguf": whole, "m-BF16.gguf": whole, "m-F16.gguf": whole, "../m-Q2_K.gguf": whole,
		"d/m-Q8_0-00001-of-00002.gguf": first, "d/m-Q8_0-00002-of-00002.gguf": second,
	})
	for _, tc := range [][2]string{
		{"", "m-Q4_K_M.gguf mit <nil>"}, {"/m-F16.gguf", "m-F16.gguf mit <nil>"},
		{":q8_0", "00001-of-00002.gguf mit <nil>"}, {":Q2_K", "unsafe path"}, {":Q9", "m-BF16, m-F16"},
	} {
		if got := fmt.Sprintln(h.Fetch(t.Context(), "hf:o/r"+tc[0])); !strings.Contains(got, tc[1]) {
			t.Errorf("%q: %s, want %q", tc[0], got, tc[1])
		}
	}
	h.Mix = gguf.MixQ80
	path, _, err := h.Fetch(t.Context(), "hf:o/r")
	if got, _ := os.ReadFile(strings.Replace(path, "00001-of", "00002-of", 1)); !bytes.Equal(got, second) {
		t.Errorf("%s has no second part: %v", path, err)
	}
	h.Token = ""
	if _, _, err := h.Fetch(t.Context(), "hf:o/r"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("without a token: %v", err)
	}
}

func TestDiffusersRepositoryIsRefusedBeforeAnyDownload(t *testing.T) {
	h := newFakeHub(t, map[string][]byte{"model_index.json": nil, "unet/model.onnx": nil, "model.safetensors": nil})
	if _, _, err := h.Fetch(t.Context(), "hf:o/r"); !errors.Is(err, ErrNotExported) || len(h.requests) > 0 {
		t.Errorf("got %v after the requests %q", err, h.requests)
	}
}
