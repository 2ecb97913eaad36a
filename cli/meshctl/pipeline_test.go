package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/gpu/model/modeltest"
)

// TestPipelineScripts runs scripts that have tiny models in the directories bert, bert-reranker and whisper, and the
// files of writeONNXFiles.
func TestPipelineScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/pipeline",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			err := writeONNXFiles(e.WorkDir)
			for _, model := range []string{"bert", "bert-reranker", "whisper"} {
				err = errors.Join(err, os.Mkdir(filepath.Join(e.WorkDir, model), 0o700))
				for name, b := range modeltest.Pipeline(t, model) {
					err = errors.Join(err, os.WriteFile(filepath.Join(e.WorkDir, model, name), b, 0o600))
				}
			}
			return err
		},
	})
}
