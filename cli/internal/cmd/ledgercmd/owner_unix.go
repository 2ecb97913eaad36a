//go:build unix

package ledgercmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"idlemesh/cli/internal/localnode"
	"idlemesh/mesh/wire"
)

// returnToOwner gives the keys and the node's files in a home to the home's owner, after a command that root has run
// there. The node would otherwise be unable to open them. The base is the node's directory.
func returnToOwner(home, base string) error {
	info, err := os.Stat(home)
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if os.Geteuid() != 0 || owner.Uid == 0 {
		return nil
	}
	root, err := os.OpenRoot(home) // No link that the owner has made can lead out of it.
	if err != nil {
		return err
	}
	defer root.Close()
	give := func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() && !entry.Type().IsRegular() {
			return err
		}
		return giveFile(root, name, owner)
	}
	mesh := localnode.MeshFile(home)
	for _, path := range []string{
		base, base + ".lock", localnode.KeyFile(home), localnode.NodeKeyFile(home), mesh, localnode.MembersFile(mesh),
		wire.ForksFile(localnode.MembersFile(mesh)),
	} {
		name, err := filepath.Rel(home, path)
		if err == nil {
			err = fs.WalkDir(root.FS(), name, give)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot give %s to the home's owner: %w; change its owner to user %d", path, err, owner.Uid)
		}
	}
	return nil
}

// giveFile changes the owner of a file of root's. It leaves a file with another name alone, because that may be a hard
// link to a file outside the home.
func giveFile(root *os.Root, name string, owner *syscall.Stat_t) error {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if stat := info.Sys().(*syscall.Stat_t); stat.Uid != 0 || !info.IsDir() && stat.Nlink > 1 {
		return nil
	}
	return f.Chown(int(owner.Uid), int(owner.Gid))
}
