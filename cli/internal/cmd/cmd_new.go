package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/project"
)

func (t commands) newCommand() *cli.Command {
	return &cli.Command{
		Name: "new", Usage: "Create a module project with the SDK, or add or update a project's SDK", ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "lang", Value: "go", Usage: "`LANGUAGE` of the module: go, c or rust"},
		},
		Description: "meshctl new mine\nmeshctl new mine --lang rust\nmeshctl new .",
		Action:      term.WithOperands(1, 1, t.newProject),
	}
}

type projectView struct {
	Folder   string `json:"folder"`
	Language string `json:"language"`
	Next     string `json:"next"`
	// Previous is the directory to which an earlier SDK was moved.
	Previous string `json:"previous_sdk,omitempty"`
}

func (t commands) newProject(c *cli.Context, args []string) error {
	v := projectView{Folder: filepath.Clean(args[0]), Language: c.String("lang")}
	if !c.IsSet("lang") {
		v.Language = cmp.Or(project.Language(v.Folder), v.Language)
	}
	var err error
	switch v.Previous, err = project.Install(v.Folder, v.Language); {
	case errors.Is(err, project.ErrLanguage):
		return term.Usage("", "new: --lang: %q: %v", v.Language, err)
	case errors.Is(err, project.ErrTaken), errors.Is(err, project.ErrOtherSDK):
		return term.Usage("meshctl new ANOTHER-DIR", "new: %s: %v", v.Folder, err)
	case err != nil:
		return fmt.Errorf("new: %w", term.PlainError(err))
	}
	v.Next = "meshctl submit " + term.ShellWord(v.Folder)
	if _, err := os.Stat(filepath.Join(v.Folder, "vendor", "modules.txt")); err == nil {
		v.Next = fmt.Sprintf("go -C %s mod vendor && %s", term.ShellWord(v.Folder), v.Next)
	}
	return term.Show(t.Terminal, c, v, []term.Column[projectView]{
		{Head: "directory", Cell: func(v projectView) string { return v.Folder }},
		{Head: "language", Cell: func(v projectView) string { return v.Language }},
		{Head: "previous SDK", Cell: func(v projectView) string { return v.Previous }},
		{Head: "next", Cell: func(v projectView) string { return v.Next }},
	})
}
