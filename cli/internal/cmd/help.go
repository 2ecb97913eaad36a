package cmd

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
)

// helpWidth is the longest line of any help text.
const helpWidth = 100

// help returns the help text of a command. The command's Description holds its examples.
func help(app *cli.App, l parsedLine) string {
	if l.cmd == nil {
		return overview(app)
	}
	var b strings.Builder
	b.WriteString(wrap("", "", l.cmd.Usage))
	if by := superseded[l.name]; by != "" {
		fmt.Fprintf(&b, "For most uses, prefer '%s'.\n", by)
	}
	synopsis, flags := l.name, l.cmd.VisibleFlags()
	if len(flags) > 0 {
		synopsis += " [flags]"
	}
	if len(l.cmd.Subcommands) > 0 {
		synopsis += " COMMAND"
	}
	b.WriteString("\nUsage:\n" + wrap("  ", "      ", synopsis+" "+l.cmd.ArgsUsage))
	var rows []string
	for _, c := range l.commands(app) {
		if !c.Hidden && superseded[l.name+" "+c.Name] == "" {
			rows = append(rows, strings.Join(c.Names(), ", ")+"\t"+c.Usage)
		}
	}
	b.WriteString(section("Commands", rows) + groupedFlags(l.name, flags))
	b.WriteString(flagSection("Global flags", app.VisibleFlags()))
	if l.cmd.Description != "" {
		b.WriteString("\nExamples:\n")
	}
	for line := range strings.SplitSeq(strings.TrimSpace(l.cmd.Description), "\n") {
		if strings.HasPrefix(line, "#") {
			b.WriteString(wrap("  ", "  # ", line))
		} else if line != "" {
			b.WriteString("  " + line + "\n")
		}
	}
	return b.String()
}

// overview returns the help of meshctl itself, which fits a screen of 24 lines.
func overview(app *cli.App) string {
	text := fmt.Sprintf("%s\nUsage: %s [--home DIR] [-o FORMAT] COMMAND [flags]\n", app.Usage, app.Name)
	for _, g := range everydayCommands {
		var rows []string
		for name := range strings.FieldsSeq(g.names) {
			rows = append(rows, fmt.Sprintf("%-9s\t%s", name, app.Command(name).Usage))
		}
		text += section(g.title, rows)
	}
	var rows []string
	for _, g := range otherCommands {
		rows = append(rows, g.title+"\t"+strings.ReplaceAll(g.names, " ", ", "))
	}
	return text + section("More commands", rows) + "\nRun 'meshctl help COMMAND' for its flags and examples.\n"
}

// groupedFlags lists a command's common flags, which are those in no group, and then each group.
func groupedFlags(command string, flags []cli.Flag) (groups string) {
	common := slices.Clone(flags)
	for _, g := range flagGroups[command] {
		var members []cli.Flag
		for name := range strings.FieldsSeq(g.names) {
			if f := findFlag(common, name); f != nil {
				members, common = append(members, f), slices.DeleteFunc(common, func(x cli.Flag) bool { return x == f })
			}
		}
		groups += flagSection(g.title, members)
	}
	return flagSection("Flags", common) + groups
}

func flagSection(title string, flags []cli.Flag) string {
	var rows []string
	for _, f := range flags {
		rows = append(rows, flagHelp(f))
	}
	return section(title, rows)
}

// section aligns rows that consist of a name, a tab and a description. It returns "" if there are none.
func section(title string, rows []string) string {
	if len(rows) == 0 {
		return ""
	}
	text, width := "\n"+title+":\n", 0
	for _, row := range rows {
		width = max(width, strings.Index(row, "\t"))
	}
	for _, row := range rows {
		name, description, _ := strings.Cut(row, "\t")
		text += wrap(fmt.Sprintf("  %-*s   ", width, name), strings.Repeat(" ", width+5), description)
	}
	return text
}

// wrap breaks a text into lines of at most helpWidth. The first line and the later ones have separate prefixes.
func wrap(first, later, text string) (lines string) {
	line, space := first, ""
	for word := range strings.FieldsSeq(text) {
		if space != "" && utf8.RuneCountInString(line+space+word) > helpWidth {
			lines, line, space = lines+line+"\n", later, ""
		}
		line, space = line+space+word, " "
	}
	return lines + line + "\n"
}

func flagHelp(f cli.Flag) string {
	doc, ok := f.(cli.DocGenerationFlag)
	if !ok {
		return ""
	}
	usage, names := doc.GetUsage(), f.Names()
	_, isBool := f.(*cli.BoolFlag)
	value := ""
	if before, rest, ok := strings.Cut(usage, "`"); ok {
		name, after, _ := strings.Cut(rest, "`")
		value, usage = name, before+name+after
	}
	left := "--" + names[0]
	if len(names) > 1 {
		dashes := "--"
		if len(names[1]) == 1 {
			dashes = "-"
		}
		left = dashes + names[1] + ", " + left
	}
	if !isBool {
		left += " " + value
	}
	if d := doc.GetDefaultText(); !isBool && d != "" && d != `""` && d != "0" {
		usage += " (default: " + strings.Trim(d, `"`) + ")"
	}
	if env := doc.GetEnvVars(); len(env) > 0 {
		usage += " [$" + env[0] + "]"
	}
	return left + "\t" + usage
}
