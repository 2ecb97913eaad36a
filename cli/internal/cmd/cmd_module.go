package cmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
)

func (t commands) moduleCommand() *cli.Command {
	return &cli.Command{
		Name: "module", Usage: "Build or sign a module, or show its hash and publisher",
		Subcommands: []*cli.Command{
			{
				Name: "build", Usage: "Build a module with its kernels from Go, C or Rust",
				ArgsUsage:   "SOURCE [OUT]",
				Description: "meshctl module build .\nmeshctl module build ./solver solver.wasm",
				Action:      term.WithOperands(1, 2, t.buildModule),
			},
			{
				Name: "show", Usage: "Show the hash and publisher that workload rules and bans refer to",
				ArgsUsage: "MODULE", Description: "meshctl module show app.wasm\nmeshctl module show chat",
				Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
					wasm, err := t.loadModule(c, args[0])
					if err != nil {
						return err
					}
					return t.showModule(c, wasm)
				}),
			},
			{
				Name: "sign", Usage: "Write a copy of a module that names your key as its publisher",
				ArgsUsage: "MODULE OUT", Description: "meshctl module sign app.wasm signed.wasm",
				Action: term.WithOperands(2, 2, t.signModule),
			},
		},
	}
}

// loadModule reads a module from any source that submit accepts.
func (t commands) loadModule(c *cli.Context, source string) ([]byte, error) {
	o := jobspec.Options{Source: jobspec.Setting{Option: "module", Text: source}}
	terminal := t.Terminal
	if source != term.StdinName { // This command's stdin says nothing about that of a later job.
		terminal.In = nil
	}
	err := o.Load(c.Context, terminal, new(modelfit.Fitter))
	if r, ok := errors.AsType[*term.Refusal](err); ok {
		r.Text = term.Prefix(term.CommandName(c)) + strings.TrimPrefix(r.Text, "submit: ")
	}
	return o.Module, err
}

func (t commands) buildModule(c *cli.Context, args []string) error {
	out := "module.wasm"
	if len(args) > 1 {
		out = args[1]
	}
	wasm, err := t.loadModule(c, args[0])
	if err != nil {
		return err
	}
	if err := writeModule(out, wasm); err != nil {
		return fmt.Errorf("module build: %w", term.PlainError(err))
	}
	t.Hint("module", "saved as "+out)
	return t.showModule(c, wasm)
}

// writeModule saves a module. It replaces no other kind of file, such as a source that was named in its place.
func writeModule(path string, wasm []byte) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
		old, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if !bytes.HasPrefix(old, []byte("\x00asm")) {
			return term.Usage("name another file", "%s exists and is no module, so it was not replaced", path)
		}
	}
	return os.WriteFile(path, wasm, 0o666)
}

func (t commands) signModule(c *cli.Context, args []string) error {
	wasm, err := t.loadModule(c, args[0])
	if err != nil {
		return err
	}
	_, key, err := localnode.HomeAndKey(c)
	if err == nil {
		wasm, err = workload.Sign(key, wasm)
	}
	if err == nil {
		err = writeModule(args[1], wasm)
	}
	if err != nil {
		return fmt.Errorf("module sign: %w", term.PlainError(err))
	}
	return t.showModule(c, wasm)
}

func (t commands) showModule(c *cli.Context, wasm []byte) error {
	return term.Show(t.Terminal, c, workload.Identify(wasm), []term.Column[workload.Module]{
		{Head: "sha256", Cell: func(m workload.Module) string { return m.Hash.String() }},
		{Head: "publisher", Cell: func(m workload.Module) string {
			if m.Publisher == (record.NodeID{}) {
				return "none"
			}
			return m.Publisher.String()
		}},
	})
}
