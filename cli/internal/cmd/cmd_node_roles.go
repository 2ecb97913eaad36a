package cmd

import (
	"cmp"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/nodeweb"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/node"
)

// sells reports whether the node will be a provider, which it is unless the command line names only other roles.
func sells(c *cli.Context) bool {
	return c.Bool("provider") || !c.Bool("gateway") && !c.Bool("keeper") && !c.Bool("witness")
}

// checkProviderFlags refuses a provider's settings for a node that sells nothing.
func checkProviderFlags(c *cli.Context) error {
	if sells(c) {
		return nil
	}
	flags := "policy device owner floor slots cpu-memory snapshot-every kubelet kube-node"
	if !c.Bool("gateway") && !c.Bool("keeper") { // These two roles run tasks to check them.
		flags += " task-memory"
	}
	const cause = "applies only to a provider"
	return cmp.Or(
		term.RefuseFlags(c, flags, cause, "add --provider, or leave the flag out"),
		term.RefuseFlags(c, "region", cause, "add --provider, or set a gateway's region with meshctl mesh gateway add"),
	)
}

// checkNodeFlags refuses the flags that the rest of the command line leaves without effect. If the command line names
// no role, the mesh file decides, and runMember checks the roles once it has that file.
func checkNodeFlags(c *cli.Context, cfg node.Config) error {
	err := cmp.Or(nodeweb.CheckFlags(c), term.RequireFlag(c, "name", "join"))
	if err == nil && (cfg.Gateway || cfg.Keeper || cfg.Provider || cfg.Witness) && !localnode.IsSingleNode(c) {
		return checkRoleFlags(c, cfg)
	}
	return err
}

// checkRoleFlags refuses the settings of a gateway or a keeper for a node that lacks that role.
func checkRoleFlags(c *cli.Context, cfg node.Config) error {
	const next = "pass it to a node that has this role"
	if !cfg.Gateway {
		const cause = "applies only to a gateway"
		if err := cmp.Or(term.RefuseFlags(c, "quota", cause, next), refuseHub(c, cause)); err != nil {
			return err
		}
	}
	switch {
	case cfg.Keeper:
		return nil
	case cfg.Backups != "":
		return term.Usage("meshctl ledger mirror DIR --follow",
			"%s--backup: only a keeper has a ledger to back up", term.Prefix(term.CommandName(c)))
	case !cfg.Gateway && cfg.Auditor:
		return term.RefuseFlags(c, "auditor", "applies only to a gateway or a keeper", next)
	}
	return term.RefuseFlags(c, "raft-timeout", "applies only to a keeper", next)
}

// refuseHub refuses a hub for a node that fetches nothing. Such a node already does what --hub off asks for.
func refuseHub(c *cli.Context, cause string) error {
	if c.String("hub") == "off" {
		return nil
	}
	return term.RefuseFlags(c, "hub", cause, "leave it out")
}
