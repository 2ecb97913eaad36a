package modelfit

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/internal/fitting"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/mesh/client"
)

func FuzzAcceptedExcerptsAreReadable(f *testing.F) {
	path := filepath.Join(f.TempDir(), "weights")
	if err := os.WriteFile(path, make([]byte, 128), 0o600); err != nil {
		f.Fatal(err)
	}
	info, _ := os.Stat(path)
	for _, excerpt := range []string{
		`{"offset":64,"length":64,"types":["F16","Q8_0"]}`, `{"offset":1,"length":128}`, `{"offset":-1,"length":1}`,
		`{"length":-1}`, `{"offset":9223372036854775807,"length":2}`, `null`, `[`,
	} {
		f.Add(excerpt)
	}
	f.Fuzz(func(t *testing.T, excerpt string) {
		list := fmt.Sprintf(`[{"excerpts":{"a":%s},"path":%q,"size":128,"modified_unix_ns":%d}]`,
			excerpt, path, info.ModTime().UnixNano())
		d := newONNXJob()
		d.Inputs = []client.Input{{Name: job.SourcesFile, Open: func() (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader(list)), nil
		}}}
		inputs, _ := d.takeSources()
		if len(d.Inputs) > 0 {
			t.Error("the list of local paths would be uploaded")
		}
		for _, in := range inputs {
			r, err := fitting.SectionOf(in.Open)
			if err == nil {
				_, err = io.CopyN(io.Discard, r, in.Source.Size)
			}
			if err != nil {
				t.Error(err)
			}
		}
	})
}
