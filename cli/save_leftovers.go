package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/gpu/model/onnx/message"
)

// A fileSet holds the clean paths of some files, and of the directories above them.
type fileSet map[string]bool

func (s fileSet) add(path string) {
	for ; !s[path]; path = filepath.Dir(path) {
		s[path] = true
	}
}

// others lists the entries under dir that are not in the set. A directory without any file of the set is listed as one
// entry, and is not read.
func (s fileSet) others(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // A directory that cannot be listed can still take outputs.
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case !s[path]:
			paths = append(paths, path)
		case e.IsDir():
			paths = append(paths, s.others(path)...)
		}
	}
	return paths
}

// wasSavedTo reports whether dir already has a receipt of this job.
func (o outcome) wasSavedTo(dir string) bool {
	return slices.ContainsFunc(o.tasks, func(x taskOutcome) bool {
		saved, err := os.ReadFile(filepath.Join(o.taskDir(dir, x), receiptName))
		return err == nil && x.Receipt != nil && bytes.Equal(saved, x.Receipt.Raw())
	})
}

// warnOfLeftovers names the files that could be mistaken for a job's outputs. They are never removed, because a script
// may collect the outputs of several jobs in one directory.
func (t commands) warnOfLeftovers(dir string, written fileSet) {
	const maxNamed = 8
	paths := written.others(dir)
	if len(paths) == 0 {
		return
	}
	list := strings.Join(paths[:min(len(paths), maxNamed)], ", ")
	if len(paths) > maxNamed {
		list += fmt.Sprintf(" and %d more", len(paths)-maxNamed)
	}
	t.Notice(message.LeftoverFiles, "warning",
		"the output directory also holds earlier files, which this command did not write: "+list)
}
