package apikey

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/mesh/atomicfile"
)

// The local key identifies the home's owner to a server on loopback, where the system cannot. It stands for the zero
// Key, so it has no limits and sees the owner's files and batches. Unlike the other keys, it is stored as it is, so
// that the owner's programs can read it.

// LocalFile returns the path of the file that holds the local key.
func (s Store) LocalFile() string { return filepath.Join(string(s), "local.key") }

// Local returns the secret of the local key.
func (s Store) Local() (secret string, _ error) {
	text, err := os.ReadFile(s.LocalFile())
	return strings.TrimSpace(string(text)), err
}

// EnsureLocal is like Local, but first creates the key if there is none.
func (s Store) EnsureLocal() (secret string, _ error) {
	if secret, err := s.Local(); !errors.Is(err, fs.ErrNotExist) {
		return secret, err
	}
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return "", err
	}
	secret = newSecret()
	return secret, atomicfile.WriteFile(s.LocalFile(), []byte(secret))
}

func newSecret() string { return Prefix + strings.ToLower(rand.Text()) }
