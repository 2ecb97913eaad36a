package jobspec

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// outputPattern matches a path that names an output of an earlier job, such as j-5wq2k7rn/weights.bin.
var outputPattern = regexp.MustCompile(`^j-[a-z2-7]{8,52}(/|$)`)

// namesOutput reports whether a path names an output of an earlier job. A local file or directory that is named after
// the job takes precedence.
func namesOutput(dir, path string) bool {
	job := outputPattern.FindString(path)
	if job == "" {
		return false
	}
	_, err := os.Lstat(resolvePath(dir, job))
	return err != nil
}

// addOutput adds an input that stays on the mesh. ResolveOutputs looks it up.
func (d *Options) addOutput(name, path string) {
	d.Inputs = append(d.Inputs, client.Input{Name: name, Stored: &client.Stored{}})
	Put(&d.outputPaths, name, path)
}

// ResolveOutputs finds the inputs that are outputs of earlier jobs.
func (d *Options) ResolveOutputs(ctx context.Context, cl *client.Client) error {
	jobs := map[string]*client.Stored{}
	for _, in := range d.Inputs {
		path, ok := d.outputPaths[in.Name]
		if !ok {
			continue
		}
		id, inner, _ := strings.Cut(path, "/")
		if jobs[id] == nil {
			info, err := FindJob(ctx, cl, strings.TrimPrefix(id, "j-"))
			if err == nil {
				jobs[id], err = cl.Outputs(ctx, info)
			}
			if err != nil {
				return fmt.Errorf("submit: input %s: %w", in.Name, err)
			}
		}
		found, ok := jobs[id].Find(inner)
		if !ok {
			return &term.Refusal{Status: 5, Next: "meshctl job result " + id,
				Text: fmt.Sprintf("submit: input %s: %s has no output %q", in.Name, id, inner)}
		}
		*in.Stored = found
	}
	return nil
}

// unreadFile stands in for an input that stays on the mesh. It holds zeros, which suffices to meter a model's weights.
// Until the input is resolved, it is larger than any file.
func unreadFile(s *client.Stored) *io.SectionReader {
	const unknownSize = 1 << 50
	if s.Blob.Ref == (record.Ref{}) {
		return io.NewSectionReader(zeros{}, 0, unknownSize)
	}
	return io.NewSectionReader(zeros{}, 0, int64(s.Blob.Size))
}

type zeros struct{}

// ReadAt implements io.ReaderAt.
func (zeros) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}
