package jobspec

import (
	"context"
	"fmt"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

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
