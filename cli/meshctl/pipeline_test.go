package main

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/modeltest"
)

// TestPipelineScripts runs scripts that have tiny models in the directories bert, bert-reranker and whisper, and the
// files of writeONNXFiles.
func TestPipelineScripts(t *testing.T) {
	proctest.Scripts{
		Dir: "testdata/pipeline",
		Setup: func(e *testscript.Env) error {
			err := writeONNXFiles(e.WorkDir)
			for _, model := range []string{"bert", "bert-reranker", "whisper"} {
				err = errors.Join(err, proctest.WriteFiles(filepath.Join(e.WorkDir, model), modeltest.Pipeline(t, model)))
			}
			return err
		},
	}.Run(t)
}
