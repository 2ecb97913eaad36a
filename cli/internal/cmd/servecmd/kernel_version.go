package servecmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// kernelVersion returns the version of the kernel table that replicas get in the home's mesh. It connects only to a
// mesh that began at an earlier feature level, and assumes the base version if that does not answer.
func (t Commands) kernelVersion(c *cli.Context, home string) kernel.Version {
	m, _, err := localnode.OwnMesh(home)
	// A home without a mesh will start one at the latest level.
	if err != nil || m.Value.FeatureLevel() >= record.LevelState {
		return kernel.LatestVersion
	}
	version := kernel.BaseVersion
	_ = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		version, err = cl.KernelVersion(ctx, []byte(kernel.VersionVariable))
		return err
	})
	return version
}
