package cmd

import (
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/service"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/gpu/model/onnx"
)

// packagingCommand generates the files that OS packages ship, so that they always match the program.
func (t commands) packagingCommand() *cli.Command {
	file := func(name, usage string, text func() string) *cli.Command {
		return &cli.Command{Name: name, Usage: usage, Description: "meshctl packaging " + name,
			Action: func(*cli.Context) error {
				_, err := io.WriteString(t.Out, text())
				return err
			}}
	}
	s := nodeService("/usr/bin/meshctl", "/var/lib/idlemesh", serviceDrain)
	s.System, s.Account = true, service.Name
	return &cli.Command{Name: "packaging", Usage: "Generate files for OS packages", Hidden: true,
		Subcommands: []*cli.Command{
			file("man", "Print the man page", func() string { return manual(t.app()) }),
			file("markdown", "Print the command reference in Markdown", func() string {
				return markdownReference(t.app())
			}),
			{Name: "modules", Usage: "Write every bundled module to a directory", ArgsUsage: "DIR",
				Action: term.WithOperands(1, 1, t.writeBundledModules)},
			file("operators", "Print the graph runner's operators, for the Python package", func() string {
				return strings.Join(onnx.Operators(), "\n") + "\n"
			}),
			file("unit", "Print the systemd unit", s.Unit),
		}}
}

func (t commands) writeBundledModules(c *cli.Context, args []string) error {
	for _, name := range bundled.Names() {
		wasm, err := jobspec.LoadBundled(c.Context, t.Terminal, name)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(args[0], name+".wasm"), wasm, 0o644); err != nil {
			return err
		}
	}
	return nil
}
