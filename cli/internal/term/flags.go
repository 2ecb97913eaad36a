package term

import (
	"strings"

	"github.com/urfave/cli/v2"
)

// RefuseFlags returns a usage error if the command line has one of the flags, whose names are separated by spaces. The
// cause continues a sentence that starts with the flag, and next is the step to suggest. A boolean flag that is set to
// false asks for nothing, so it is not refused.
func RefuseFlags(c *cli.Context, flags, cause, next string) error {
	for name := range strings.FieldsSeq(flags) {
		if c.IsSet(name) && c.Value(name) != false {
			return Usage(next, "%s--%s %s", Prefix(CommandName(c)), name, cause)
		}
	}
	return nil
}

// RequireFlag refuses the flags unless the command line also has the flag that they depend on.
func RequireFlag(c *cli.Context, flags, needed string) error {
	if value := c.Value(needed); value != "" && value != false {
		return nil
	}
	return RefuseFlags(c, flags, "applies only with --"+needed, "add --"+needed+", or leave the flag out")
}

// RefuseEncoding refuses the flags together with -o json or -o yaml, because each of them chooses a format of its own.
func RefuseEncoding(c *cli.Context, flags string) error {
	format := c.String("output")
	if format != "json" && format != "yaml" {
		return nil
	}
	return RefuseFlags(c, flags, "and -o "+format+" both choose the format", "leave one of them out")
}
