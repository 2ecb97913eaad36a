package humanize

import (
	"fmt"
	"strings"
)

// YAMLHint returns a suffix for the error about a YAML file that was rejected. It names the first leftover of copying
// from a web page or a chat, which the parser's message does not. It is empty if the text has none.
func YAMLHint(text []byte) string {
	for i, line := range strings.Split(string(text), "\n") {
		switch line, _, _ = strings.Cut(line, "#"); {
		case strings.HasPrefix(strings.TrimLeft(line, "\ufeff "), "```"):
			return fmt.Sprintf("; remove the Markdown fence on line %d", i+1)
		case strings.ContainsAny(line, "\u00a0\u202f"):
			return fmt.Sprintf("; replace the non-breaking space on line %d with a plain one", i+1)
		case strings.HasPrefix(strings.TrimLeft(line, " "), "\t") && strings.TrimSpace(line) != "":
			return fmt.Sprintf("; indent line %d with spaces instead of tabs", i+1)
		}
	}
	return ""
}
