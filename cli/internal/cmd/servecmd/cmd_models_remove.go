package servecmd

import (
	"errors"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/humanize"
)

func (t Commands) removeCommand() *cli.Command {
	return &cli.Command{
		Name: "rm", Usage: "Remove a model from the catalogue, and list its files", ArgsUsage: "NAME",
		Description: "meshctl models rm llama\nmeshctl models rm llama --delete-files",
		Flags: []cli.Flag{&cli.BoolFlag{
			Name:  "delete-files",
			Usage: "Also delete the files that meshctl has downloaded or converted, unless another model uses them",
		}},
		Action: term.WithOperands(1, 1, t.removeModel),
	}
}

type removedView struct {
	modelView
	Leftovers []catalogue.Leftover `json:"leftovers,omitempty"`
}

func (t Commands) removeModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	e, err := cat.Remove(args[0])
	if err != nil {
		return notFoundError(c, args[0], err)
	}
	v := removedView{viewOf(cat, e), cat.Leftovers(e)}
	rows := []term.Column[removedView]{{Head: "removed", Cell: func(v removedView) string { return v.Name }}}
	for i := range v.Leftovers {
		if c.Bool("delete-files") {
			err = errors.Join(err, v.Leftovers[i].DeleteUnused())
		}
		rows = append(rows, leftoverRow(v.Leftovers[i]))
	}
	return errors.Join(term.Show(t.Terminal, c, v, rows), err)
}

func leftoverRow(l catalogue.Leftover) term.Column[removedView] {
	head, text := "kept", l.Path+" · "+humanize.Size(uint64(l.Size))
	switch {
	case l.Deleted:
		head = "deleted"
	case !l.Made:
		text += " · your own file"
	case l.UsedBy != "":
		text += " · used by " + l.UsedBy
	default:
		text += " · unused, so you can delete it"
	}
	return term.Column[removedView]{Head: head, Cell: func(removedView) string { return text }}
}

// stopCommand returns `meshctl models stop` or `start`.
func (t Commands) stopCommand(name, usage string, stopped bool) *cli.Command {
	return &cli.Command{Name: name, Usage: usage, ArgsUsage: "NAME", Description: "meshctl models " + name + " llama",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			cat, err := catalogueOf(c)
			if err != nil {
				return err
			}
			if err := cat.SetStopped(args[0], stopped); err != nil {
				return notFoundError(c, args[0], err)
			}
			type view struct {
				Name    string `json:"name"`
				Stopped bool   `json:"stopped"`
			}
			return term.Show(t.Terminal, c, view{args[0], stopped}, []term.Column[view]{
				{Head: "name", Cell: func(v view) string { return v.Name }},
				{Head: "stopped", Cell: func(v view) string { return term.YesNo(v.Stopped) }},
			})
		})}
}
