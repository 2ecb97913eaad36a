package output

import (
	"encoding/json"
	"regexp"
	"strings"
)

// Gemma 4 writes a call as <|tool_call>call:NAME{…}<tool_call|>. Its arguments are like JSON, except that keys are bare
// and strings lie between two gemmaQuote without any escapes. A grammar makes it write JSON instead.
const gemmaCall, gemmaQuote = "call:", `<|"|>`

// gemmaToken matches a string of either kind, a bare key, a literal, or punctuation.
var gemmaToken = regexp.MustCompile(
	`(?s)^(?:<\|"\|>(.*?)<\|"\|>|"(?:[^"\\]|\\.)*"|([^\s"<{}[\],:][^"<{}[\],:]*)(:?)|[^"<])`)

// parseGemmaArguments reads the object at the start of text to its end.
func parseGemmaArguments(t Tool, text string) (h header, _ outcome) {
	var object strings.Builder
	for depth := 0; depth > 0 || object.Len() == 0; {
		token := gemmaToken.FindStringSubmatch(text)
		if token == nil {
			return h, incomplete
		}
		text = text[len(token[0]):]
		switch {
		case strings.HasPrefix(token[0], gemmaQuote):
			token[0] = quote(token[1])
		case token[3] != "":
			token[0] = quote(strings.TrimSpace(token[2])) + ":"
		case token[0] == "{":
			depth++
		case token[0] == "}":
			depth--
		}
		object.WriteString(token[0])
	}
	if !json.Valid([]byte(object.String())) {
		return h, notACall
	}
	return header{tool: t, arguments: object.String(), rest: text}, complete
}
