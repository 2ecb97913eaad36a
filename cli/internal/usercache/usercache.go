// Package usercache locates the caches that all homes of a user share.
//
// Their files may be deleted at any time, and concurrent processes may use them.
package usercache

import (
	"os"
	"path/filepath"
)

// Variable is the environment variable that moves the caches.
const Variable = "IDLEMESH_CACHE"

// Path returns the absolute path of one cache's directory, which need not exist, or "" if the user has no caches.
func Path(name string) string {
	root := os.Getenv(Variable)
	if root == "" {
		user, err := os.UserCacheDir()
		if err != nil {
			return ""
		}
		root = filepath.Join(user, "idlemesh")
	}
	dir, err := filepath.Abs(filepath.Join(root, name))
	if err != nil {
		return ""
	}
	return dir
}

// Dir creates the directory of one cache and returns its absolute path, or "" if the user cannot write there.
func Dir(name string) string {
	dir := Path(name)
	if dir == "" || os.MkdirAll(dir, 0o700) != nil {
		return ""
	}
	probe, err := os.MkdirTemp(dir, "probe")
	if err != nil || os.Remove(probe) != nil {
		return ""
	}
	return dir
}
