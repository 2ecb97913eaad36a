package cmd

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestOverviewFitsAScreenAndNamesEveryCommand(t *testing.T) {
	app := commands{}.app()
	text := overview(app)
	if strings.Count(text, "\n") > 23 || regexp.MustCompile(`.{81}`).MatchString(text) {
		t.Errorf("the overview and a prompt exceed 80 × 24:\n%s", text)
	}
	for _, name := range commandNames(app.Commands) {
		if !regexp.MustCompile(`[ ,] ` + name + `\b`).MatchString(text) {
			t.Errorf("the overview lacks %s; add it to help_groups.go", name)
		}
	}
}

func TestHelpHasShortLinesAndShortFlagLists(t *testing.T) {
	tooWide := regexp.MustCompile(`.{101,}`)
	walkCommands(func(app *cli.App, parent []string, c *cli.Command) {
		name := strings.Join(slices.Concat([]string{app.Name}, parent, []string{c.Name}), " ")
		text := help(app, parsedLine{cmd: c, name: name})
		if line := tooWide.FindString(text); line != "" {
			t.Errorf("%s: a line exceeds 100 columns: %s", name, line)
		}
		for block := range strings.SplitSeq(text, "\n\n") {
			if n := strings.Count(block, "\n  -"); n > 12 {
				t.Errorf("%s lists %d flags in one block; group them in help_groups.go", name, n)
			}
		}
	})
}
