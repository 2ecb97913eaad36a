package project

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/internal/toolchain/sdk"
)

func dirWith(t *testing.T, files sdk.Tree) string {
	dir := t.TempDir()
	if err := files.Write(dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestNewProjectHasEveryTemplate(t *testing.T) {
	for _, language := range []string{"go", "c", "rust"} {
		dir := t.TempDir()
		if err := Create(dir, language); err != nil || Language(dir) != language {
			t.Fatalf("%s: got a project in %q, %v", language, Language(dir), err)
		}
		entries, _ := fs.ReadDir(templates, "templates/"+language)
		for _, e := range entries {
			if !exists(dir, strings.TrimSuffix(e.Name(), ".txt")) {
				t.Errorf("%s: %s was not copied", language, e.Name())
			}
		}
	}
}

func TestUpdateSetsTheOldSDKAside(t *testing.T) {
	dir := dirWith(t, sdk.Tree{
		"go.mod":             []byte("module job\ngo 1.26\nrequire idlemesh v0.0.0\nreplace idlemesh => ./idlemesh\n"),
		"idlemesh/edited.go": nil,
	})
	if !IsOutdated(dir) {
		t.Error("the old SDK counts as current")
	}
	previous, err := Install(dir, "go")
	if err != nil || !exists(previous, "edited.go") || exists(dir, library, "edited.go") || exists(dir, "main.go") {
		t.Fatalf("Install = %q, %v; want only the SDK replaced, and the old one kept", previous, err)
	}
	if IsOutdated(dir) {
		t.Error("the new SDK counts as outdated")
	}
}

func TestOwnRequirementsAreRaisedButNeverLowered(t *testing.T) {
	dir := dirWith(t, sdk.Tree{
		"go.mod": []byte("module mine\ngo 1.21\nrequire golang.org/x/sys v0.999.0\nrequire golang.org/x/text v0.1.0\n"),
		"go.sum": []byte("mine"),
	})
	got, err := requireSDK(dir, library, sdk.Tree{"go.sum": []byte("ours\n")})
	mod := string(got["go.mod"])
	if err != nil || !strings.Contains(mod, "v0.999.0") || strings.Contains(mod, "v0.1.0") ||
		!strings.Contains(mod, sdk.GoVersion) || string(got["go.sum"]) != "mine\nours\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestInstallDisplacesNothingButAnSDK(t *testing.T) {
	for name, files := range map[string]sdk.Tree{
		"own package":    {"go.mod": []byte("module mine"), "idlemesh/a.go": nil},
		"clone inside":   {"go.mod": []byte("module mine\nreplace idlemesh => ./idlemesh"), "idlemesh/cli/a.go": nil},
		"clone outside":  {"go.mod": []byte("module mine\nreplace idlemesh => ../clone")},
		"the repository": {"go.mod": []byte("module " + library)},
	} {
		dir := dirWith(t, files)
		if _, err := Install(dir, "go"); !errors.Is(err, ErrOtherSDK) || !files.IsAt(dir) {
			t.Errorf("%s: got %v, want ErrOtherSDK and no change", name, err)
		}
	}
}

func TestProjectNamedLikeTheSDKIsNotMoved(t *testing.T) {
	for _, language := range []string{"c", "rust"} {
		dir := t.TempDir()
		if err := Create(filepath.Join(dir, "idlemesh"), language); err != nil {
			t.Fatal(err)
		}
		if _, err := Install(dir, language); !errors.Is(err, ErrTaken) {
			t.Errorf("%s: the error is %v, want %v", language, err, ErrTaken)
		}
	}
}
