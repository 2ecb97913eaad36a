package client_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
)

// project returns a directory with hidden files, a home, a stray key, and links given as "NAME TARGET".
func project(t *testing.T, links ...string) string {
	dir := filepath.Join(t.TempDir(), "project")
	var err error
	for _, name := range []string{"notes", "data/a", ".env", ".git/config", "ann/mesh.cbor", "../outside"} {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600))
	}
	for _, name := range []string{"ann/key", "data/copy.pem"} {
		_, errKey := identity.Open(filepath.Join(dir, name))
		err = errors.Join(err, errKey)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, link := range links {
		name, target, _ := strings.Cut(link, " ")
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Skip("no symbolic links here: ", err)
		}
	}
	return dir
}

func TestListingHasOnlyWhatTheUserNamed(t *testing.T) {
	const leftOut, refused = " [.env .git] [ann data/copy.pem]", "x is a link to a file that is not in the input"
	for name, c := range map[string]struct {
		in         client.Input
		link, want string
	}{
		"default":             {want: "[data/a notes]" + leftOut},
		"hidden":              {client.Input{Hidden: true}, "", "[.env .git/config data/a notes] [] [ann data/copy.pem]"},
		"link inside":         {link: "x data/a", want: "[data/a notes x]" + leftOut},
		"link to a directory": {link: "x data", want: "[data/a notes x/a] [.env .git] [ann data/copy.pem x/copy.pem]"},
		"link outside":        {link: "x ../outside", want: refused},
		"link to hidden":      {link: "x .git/config", want: refused},
		"link into a home":    {link: "x ann/mesh.cbor", want: refused},
		"dangling link":       {link: "x gone", want: refused},
		"cycle":               {link: "data/x ..", want: "data/x is a link to a directory that contains it"},
		"followed":            {client.Input{Links: client.FollowLinks}, "x ../outside", "[data/a notes x]" + leftOut},
		"followed to a key":   {client.Input{Links: client.FollowLinks}, "x ann/key", "[ann data/copy.pem x]"},
		"skipped":             {client.Input{Links: client.SkipLinks}, "x ../outside", "[data/a notes]" + leftOut},
	} {
		t.Run(name, func(t *testing.T) {
			var links []string
			if c.link != "" {
				links = []string{c.link}
			}
			c.in.Dir = os.DirFS(project(t, links...))
			listing, err := c.in.List()
			var paths []string
			for _, f := range listing.Files {
				paths = append(paths, f.Path)
			}
			got := fmt.Sprint(paths, listing.Hidden, listing.Keys)
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestHomeIsNoInput(t *testing.T) {
	home := os.DirFS(filepath.Join(project(t), "ann"))
	if _, err := (client.Input{Dir: home, Hidden: true}).List(); err == nil {
		t.Error("a home was listed")
	}
}
