package calllog

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/gateway/internal/env"
)

// sealChange is the purpose for which a change is sealed to the gateway, because it holds the tenant's requests.
const sealChange = "idlemesh/kept-calls"

// lengthSize is the size in bytes of the length that precedes each sealed change.
const lengthSize = 4

// A file stores a log's changes. It lies beside the job's snapshot records, and is removed with them.
type file struct {
	env     *env.Env
	path    string // empty if nothing is stored
	size    int64  // bytes of complete changes
	changes int
}

func newFile(e *env.Env, job record.Ref) file {
	if e.Dir == "" {
		return file{env: e}
	}
	return file{env: e, path: filepath.Join(e.Path(job.String()), "calls")}
}

// read calls apply for each change. It stops at one that a crash has torn, whose sender has had no confirmation.
func (f *file) read(apply func(change)) error {
	if f.path == "" {
		return nil
	}
	b, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for len(b) >= lengthSize {
		end := lengthSize + int64(binary.BigEndian.Uint32(b))
		var c change
		if end > int64(len(b)) || f.env.Unseal(b[lengthSize:end], sealChange, &c) != nil {
			break
		}
		apply(c)
		b = b[end:]
		f.size += end
		f.changes++
	}
	return err
}

func (f *file) encode(c change) ([]byte, error) {
	sealed, err := f.env.Seal(c, sealChange, f.env.Key.PublicKey())
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(sealed))), sealed...), err
}

// append durably adds a change. It overwrites what a failed or torn write has left.
func (f *file) append(c change) error {
	if f.size == 0 {
		return f.replace(c)
	}
	b, err := f.encode(c)
	if err != nil {
		return err
	}
	w, err := os.OpenFile(f.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = w.WriteAt(b, f.size)
	if err := errors.Join(err, w.Sync(), w.Close()); err != nil {
		return err
	}
	f.size += int64(len(b))
	f.changes++
	return nil
}

// replace durably makes a change the only one.
func (f *file) replace(c change) error {
	if f.path == "" {
		return nil
	}
	b, err := f.encode(c)
	if err == nil {
		err = env.WriteFile(f.path, b)
	}
	if err != nil {
		return err
	}
	f.size, f.changes = int64(len(b)), 1
	return errors.Join(atomicfile.SyncDir(filepath.Dir(f.path)), atomicfile.SyncDir(f.env.Dir))
}

// remove deletes the file, and stores no further change.
func (f *file) remove() {
	if f.path != "" {
		_ = os.Remove(f.path) // The sweep removes the job's directory.
	}
	f.path, f.size = "", 0
}
