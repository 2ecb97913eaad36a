package catalogue

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func TestAddressesFromTheBrowser(t *testing.T) {
	for text, want := range map[string]hubAddress{
		"hf:o/r:Q8_0":                {"o/r", "", "Q8_0"},
		"hf.co/o/r:Q8_0":             {"o/r", "", "Q8_0"},
		"hf.co/o/r/d/m.gguf":         {"o/r", "", "d/m.gguf"},
		"https://huggingface.co/o/r": {"o/r", "", ""},
		"huggingface.co/o/r/":        {"o/r", "", ""},

		"https://www.huggingface.co/o/r?library=gguf#usage":           {"o/r", "", ""},
		"https://huggingface.co/o/r?show_file_info=m.gguf":            {"o/r", "", "m.gguf"},
		"https://huggingface.co/o/r/tree/main":                        {"o/r", "", ""},
		"https://huggingface.co/o/r/tree/refs%2Fpr%2F1/Q8_0":          {"o/r", "refs%2Fpr%2F1", "Q8_0"},
		"https://huggingface.co/o/r/discussions/3":                    {"o/r", "", ""},
		"https://huggingface.co/o/r/blob/main/config.json":            {"o/r", "", ""},
		"https://hf.co/o/r/resolve/main/d/m%20x.gguf?download=true":   {"o/r", "", "d/m x.gguf"},
		"https://huggingface.co.example.org/o/r":                      {},
		"https://huggingface.co/models?other=https://example.org/o/r": {},
	} {
		if got, ok := parseHubAddress(text); got != want || ok != (want.repository != "") {
			t.Errorf("%s: got %+v, want %+v", text, got, want)
		}
	}
}

func TestDraftHeadsAreNotModels(t *testing.T) {
	var files []hubFile
	for stem := range strings.FieldsSeq("m-Q8_0 mtp-m-Q8_0 MTP/dflash-m-Q8_0 eagle3-m-F16 m-Q8_0-MTP m-mtp-Q8_0 " +
		"m-imatrix-IQ4_XS mmproj-m-Q8_0") {
		files = append(files, hubFile{Name: stem + ".gguf"})
	}
	for want, name := range map[string]string{
		"Q8_0": "m-Q8_0.gguf", "m-Q8_0.gguf": "m-Q8_0.gguf", "mtp-m-Q8_0.gguf": "mtp-m-Q8_0.gguf",
		"IQ4_XS": "m-imatrix-IQ4_XS.gguf", "F16": "",
	} {
		got, err := selectModel(files, want)
		if (err != nil) != (name == "") || err == nil && got[0].Name != name {
			t.Errorf("%s: got %v and %v, want %s", want, got, err, name)
		}
	}
}

func TestExpiredTokenStillGetsPublicModels(t *testing.T) {
	whole, _, _ := ggufParts(t, modeltest.Small("llama", gguf.Q4))
	h, warned := newFakeHub(t, map[string][]byte{"m.gguf": whole}), false
	h.Token, h.Anonymous = "expired", func() { warned = true }
	_, _, err := h.Fetch(t.Context(), "hf:o/r")
	if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "may have expired") || warned {
		t.Errorf("a gated model: %v", err)
	}
	public := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "" {
			r.Header.Set("Authorization", "Bearer t")
		}
		h.ServeHTTP(w, r)
	}))
	defer public.Close()
	h.URL = public.URL
	if _, _, err := h.Fetch(t.Context(), "https://huggingface.co/o/r/blob/main/m.gguf"); err != nil || !warned {
		t.Errorf("a public model: %v; warned: %t", err, warned)
	}
}
