package subword

import (
	"strings"
	"testing"
)

func TestSegments(t *testing.T) {
	for _, tc := range []struct{ pattern, text, want string }{
		{GPT2Pattern, "it's 12  x\n\ny\u3000\u3000", "[it]['s][ 12][ ][ x][\n][\n][y][\u3000\u3000]"},
		{`a` + SpaceRuns, "bca  é", "bc[a][ ][ ]é"},
		{`\d+|[\s,]`, "x٣4,\u00a0y", "x[٣4][,][\u00a0]y"},
		{`\W`, "é-я", "é[-]я"},
		{`\\s|^a|x*`, `aa\s`, `[a]a[\s]`},
	} {
		var got strings.Builder
		for segment, matched := range MustCompile(tc.pattern).Segments(tc.text) {
			if matched {
				segment = "[" + segment + "]"
			}
			got.WriteString(segment)
		}
		if got.String() != tc.want {
			t.Errorf("%s divides %q into %q, want %q", tc.pattern, tc.text, &got, tc.want)
		}
	}
}

func TestCompileRejectsLookbehindAndLongPatterns(t *testing.T) {
	for _, pattern := range []string{`(?<=a)b`, strings.Repeat("a", maxPatternBytes+1)} {
		if _, err := Compile(pattern); err == nil {
			t.Errorf("%.20s compiles", pattern)
		}
	}
}
