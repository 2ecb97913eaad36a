package cmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// resolveNames replaces the names in a job by what they stand for on its mesh: members, a node and earlier outputs.
func (t commands) resolveNames(ctx context.Context, c *cli.Context, cl *client.Client, s submission) error {
	if err := s.ResolveMembers(ctx, cl); err != nil {
		return err
	}
	s.WarnOfRegion(t.Terminal, cl.Mesh().Value)
	if localnode.IsSingleNode(c) {
		t.noteMissingLayers()
		if c.Bool("profile") && localnode.CountGPUs() > 0 {
			t.noteCPU(ctx, "auto")
		}
	}
	if err := s.ResolveNode(ctx, cl); err != nil {
		return err
	}
	return s.ResolveOutputs(ctx, cl)
}

// plan adapts a job to the mesh's providers, and measures the network distances that decide where it is placed.
func (t commands) plan(ctx context.Context, cl *client.Client, s submission) error {
	if err := t.fit(ctx, cl, s); err != nil {
		return err
	}
	_, err := s.MeasureNear(ctx, t.Terminal, cl)
	return err
}

// fit sets the limits that a job's module needs, and warns of what that module would ignore.
func (t commands) fit(ctx context.Context, cl *client.Client, s submission) error {
	if err := s.FitTo(ctx, cl); err != nil {
		return err
	}
	for _, warning := range s.Warnings {
		t.State("warning", term.Clean(warning))
	}
	return nil
}
