package servecmd

import (
	"fmt"
	"os"
	"testing"
)

func TestImagePathsAreCutFromAPrompt(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"cat.png", "my cat.png", "A.JPG"} {
		os.WriteFile(name, nil, 0o600)
	}
	for text, want := range map[string]string{
		"What is in ./cat.png?":          `"What is in?" ["./cat.png"] []`,
		"cat.png A.JPG Compare them":     `"Compare them" ["cat.png" "A.JPG"] []`,
		`Describe './my cat.png' please`: `"Describe please" ["./my cat.png"] []`,
		`./my\ cat.png`:                  `"" ["./my cat.png"] []`,
		"Is ./dog.png or bobcat.png one": `"Is ./dog.png or bobcat.png one" [] ["./dog.png" "bobcat.png"]`,
	} {
		rest, paths, missing := cutImagePaths(text)
		if got := fmt.Sprintf("%q %q %q", rest, paths, missing); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
