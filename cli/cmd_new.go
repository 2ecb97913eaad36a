package cli

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/project"
	"idlemesh/cli/term"
)

func (t commands) newCommand() *cli.Command {
	return &cli.Command{
		Name: "new", Usage: "Create a module project that includes the guest library", ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "lang", Value: "go", Usage: "`LANGUAGE` of the module: go, c or rust"},
		},
		Description: "meshctl new mine\nmeshctl new mine --lang rust",
		Action:      term.WithOperands(1, 1, t.newProject),
	}
}

type projectView struct {
	Folder   string `json:"folder"`
	Language string `json:"language"`
	Next     string `json:"next"`
}

func (t commands) newProject(c *cli.Context, args []string) error {
	v := projectView{Folder: filepath.Clean(args[0]), Language: c.String("lang")}
	switch err := project.Create(v.Folder, v.Language); {
	case errors.Is(err, project.ErrLanguage):
		return term.Usage("", "new: --lang: %q: %v", v.Language, err)
	case errors.Is(err, project.ErrTaken):
		return term.Usage("meshctl new ANOTHER-DIR", "new: %s: %v", v.Folder, err)
	case err != nil:
		return fmt.Errorf("new: %w", term.PlainError(err))
	}
	v.Next = "meshctl submit " + term.ShellWord(v.Folder)
	if v.Language != "go" {
		v.Next = fmt.Sprintf("make -C %s && meshctl submit %s",
			term.ShellWord(v.Folder), term.ShellWord(filepath.Join(v.Folder, "module.wasm")))
	}
	return term.Show(t.Terminal, c, v, []term.Column[projectView]{
		{Head: "directory", Cell: func(v projectView) string { return v.Folder }},
		{Head: "language", Cell: func(v projectView) string { return v.Language }},
		{Head: "next", Cell: func(v projectView) string { return v.Next }},
	})
}
