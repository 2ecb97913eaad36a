package cmd

import (
	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
)

func (t commands) versionCommand() *cli.Command {
	return &cli.Command{
		Name: "version", Usage: "Print version information",
		Description: "meshctl --version\nmeshctl version -o json",
		Action: term.NoOperands(func(c *cli.Context) error {
			return term.Show(t.Terminal, c, localnode.Version(), []term.Column[localnode.BuildInfo]{
				{Head: "version", Cell: func(v localnode.BuildInfo) string { return v.Version }},
				{Head: "commit", Cell: func(v localnode.BuildInfo) string { return v.Commit }},
				{Head: "go", Cell: func(v localnode.BuildInfo) string { return v.Go }},
				{Head: "platform", Cell: func(v localnode.BuildInfo) string { return v.Platform }},
			})
		}),
	}
}
