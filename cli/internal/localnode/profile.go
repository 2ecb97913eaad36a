package localnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/atomicfile"
)

// A Profile is a directory with the keys and the data for one mesh. The home itself is the first profile, and the
// others are its subdirectories. Switching rewrites one file and moves nothing. Each mesh gets its own keys, because a
// signed entry does not name its mesh and could otherwise be replayed in another.
type Profile struct {
	Dir     string
	Mesh    SignedMesh
	Joined  bool // without a mesh, the profile runs in single-node mode
	Current bool
}

func profileDir(root string, n int) string {
	if n == 0 {
		return root
	}
	return filepath.Join(root, "meshes", strconv.Itoa(n))
}

func currentFile(root string) string { return filepath.Join(root, "current") }

func currentProfile(root string) (string, error) {
	b, err := term.ReadFileLimit(currentFile(root), MaxSmall)
	if errors.Is(err, fs.ErrNotExist) {
		return root, nil
	}
	n, errNumber := strconv.Atoi(strings.TrimSpace(string(b)))
	if _, errDir := os.Stat(profileDir(root, n)); err != nil || errNumber != nil || errDir != nil {
		return "", term.Usage("remove that file", "%s does not name a directory in %s",
			currentFile(root), filepath.Dir(profileDir(root, 1)))
	}
	return profileDir(root, n), nil
}

// Profiles lists the home's profiles, oldest first.
func Profiles(c *cli.Context) (all []Profile, _ error) {
	root, err := RootHome(c)
	if err != nil {
		return nil, err
	}
	current, err := currentProfile(root)
	if err != nil {
		return nil, err
	}
	dirs := []string{root}
	others, _ := os.ReadDir(filepath.Dir(profileDir(root, 1))) // A home that has never left a mesh has none.
	for _, e := range others {
		if n, _ := strconv.Atoi(e.Name()); n > 0 && e.IsDir() {
			dirs = append(dirs, profileDir(root, n))
		}
	}
	for _, dir := range dirs {
		p := Profile{Dir: dir, Current: dir == current}
		if p.Mesh, p.Joined, err = JoinedMesh(dir); err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

// Switch makes commands use the profile in dir. It refuses while a node runs, because no command could reach that node
// afterwards.
func Switch(c *cli.Context, dir string) error {
	root, errRoot := RootHome(c)
	old, err := Home(c)
	if err = errors.Join(errRoot, err); err != nil || old == dir {
		return err
	}
	if pid, running := RunningPID(old); running {
		return &term.Refusal{Status: 1, Text: fmt.Sprintf("this home's node is running (process %d)", pid),
			Next: "meshctl node stop"}
	}
	n := "0"
	if dir != root {
		n = filepath.Base(dir)
	}
	return atomicfile.WriteFile(currentFile(root), []byte(n+"\n"))
}

// Leave switches to a profile without a mesh, and creates one if necessary.
func Leave(c *cli.Context) error {
	all, errList := Profiles(c)
	old, err := Home(c)
	if err = errors.Join(errList, err); err != nil {
		return err
	}
	for _, p := range all {
		if p.Joined {
			continue
		}
		if err := copyPolicy(old, p.Dir); err != nil {
			return err
		}
		return Switch(c, p.Dir)
	}
	dir, err := newProfile(all[0].Dir, old)
	if err != nil {
		return fmt.Errorf("create a profile: %w", err)
	}
	return Switch(c, dir)
}

// copyPolicy gives a profile the policy of another, so that its node never sells more than the owner allows.
func copyPolicy(from, to string) error {
	policy, err := os.ReadFile(PolicyFile(from))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return atomicfile.WriteFile(PolicyFile(to), policy)
}

// newProfile creates a profile, which appears only once it has the policy of another.
func newProfile(root, from string) (string, error) {
	staging := filepath.Join(filepath.Dir(profileDir(root, 1)), "new")
	if err := os.MkdirAll(staging, 0o700); err != nil {
		return "", err
	}
	if err := copyPolicy(from, staging); err != nil {
		return "", err
	}
	for n := 1; ; n++ {
		if _, err := os.Lstat(profileDir(root, n)); err != nil {
			return profileDir(root, n), os.Rename(staging, profileDir(root, n))
		}
	}
}

// Return switches back to the profile of a mesh that the home has left, so that joining it again finds the old account.
// It does nothing while the home is in a mesh, or if where is not an invitation or address of such a mesh.
func Return(c *cli.Context, where string) error {
	_, id, errParse := ParseJoin(where)
	all, err := Profiles(c)
	if errParse != nil || err != nil {
		return err
	}
	var back string
	for _, p := range all {
		if p.Joined && p.Current {
			return nil
		} else if p.Joined && p.Mesh.Ref() == id {
			back = p.Dir
		}
	}
	if back == "" {
		return nil
	}
	return Switch(c, back)
}
