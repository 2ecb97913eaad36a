package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"idlemesh/mesh/atomicfile"
)

// ErrReadable is returned for a key file that users other than its owner can read or write. The error text includes
// the chmod command that fixes it.
var ErrReadable = errors.New("other users can read the key file")

// maxFile bounds a key file in bytes.
const maxFile = 4 << 10

// Open reads the PEM-encoded PKCS #8 key file at path. If the file does not exist, Open creates it with mode 0600,
// along with its directory. Processes that race to create it all get the same key.
func Open(path string) (Key, error) {
	k, err := read(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err = create(path); err == nil {
			k, err = read(path)
		}
	}
	if err != nil {
		return Key{}, fmt.Errorf("open key: %w", err)
	}
	return k, nil
}

func read(path string) (Key, error) {
	// Check the file type first, because opening a named pipe would block.
	if i, err := os.Stat(path); err != nil {
		return Key{}, err
	} else if !i.Mode().IsRegular() {
		return Key{}, fmt.Errorf("%s is not a file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return Key{}, err
	}
	defer f.Close()
	if err := checkPermissions(f); err != nil {
		return Key{}, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err != nil {
		return Key{}, err
	}
	return parse(path, b)
}

func checkPermissions(f *os.File) error {
	i, err := f.Stat()
	if err != nil {
		return err
	}
	// Skip this check on Windows, which has no Unix permission bits. There the key is protected by being inside the
	// user's profile directory.
	if i.Mode().Perm()&0o077 != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("%w %s (mode %04o): run chmod 600 %[2]s", ErrReadable, f.Name(), i.Mode().Perm())
	}
	return nil
}

func parse(path string, b []byte) (Key, error) {
	p, rest := pem.Decode(b)
	if p == nil || p.Type != "PRIVATE KEY" || len(rest) != 0 {
		return Key{}, fmt.Errorf("%s is not a key file (expected one PEM block of type PRIVATE KEY); "+
			"restore it from a backup, or move it away to get a new key",
			path)
	}
	v, err := x509.ParsePKCS8PrivateKey(p.Bytes)
	if err != nil {
		return Key{}, fmt.Errorf("%s is damaged: restore it from a backup, or move it away to get a new key", path)
	}
	priv, ok := v.(ed25519.PrivateKey)
	if !ok {
		return Key{}, fmt.Errorf("%s holds a %T: want an Ed25519 key", path, v)
	}
	return keyOf(priv), nil
}

// MayBeKeyFile reports whether a size is that of a key file, with either kind of line end.
func MayBeKeyFile(size int64) bool { return size >= minKeyFile && size <= maxKeyFile }

const minKeyFile, maxKeyFile = 118, 128

// IsKeyFile reports whether a reader holds a key file. It reads only as much as one can have.
func IsKeyFile(r io.Reader) bool {
	b, _ := io.ReadAll(io.LimitReader(r, maxKeyFile+1)) // Part of a key file does not parse.
	_, err := parse("", b)
	return err == nil
}

// The create function writes a new key to a temporary file and hard-links it into place, so that readers never see a
// partial file. Unlike a rename, the link fails if the key already exists. A racing process therefore cannot
// overwrite a key that is in use.
func create(path string) error {
	k, err := New()
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(k.priv)
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".key-*") // opened with O_EXCL and mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	err = pem.Encode(f, &pem.Block{Type: "PRIVATE KEY", Bytes: der})
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.SyncDir(dir)
}
