package env

import (
	"io/fs"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
)

// This file keeps small records across restarts. They may hold the keys of blobs, so they are sealed to the gateway.

const sealRecord = "idlemesh/gateway-record"

// SaveSealed durably stores a record under a name in a subdirectory. It does nothing if Dir is not set.
func (e *Env) SaveSealed(dir string, name record.Ref, v any) error {
	if e.Dir == "" {
		return nil
	}
	sealed, err := e.Seal(v, sealRecord, e.Key.PublicKey())
	if err != nil {
		return err
	}
	return WriteFile(filepath.Join(e.Dir, dir, name.String()), sealed)
}

// ReadSealed reads a record that SaveSealed has stored. The error matches fs.ErrNotExist if there is none.
func (e *Env) ReadSealed(dir string, name record.Ref, v any) error {
	if e.Dir == "" {
		return fs.ErrNotExist
	}
	sealed, err := os.ReadFile(filepath.Join(e.Dir, dir, name.String()))
	if err != nil {
		return err
	}
	return e.Unseal(sealed, sealRecord, v)
}

// RemoveSealed deletes a record, if there is one.
func (e *Env) RemoveSealed(dir string, name record.Ref) error {
	if e.Dir == "" {
		return nil
	}
	return os.RemoveAll(filepath.Join(e.Dir, dir, name.String()))
}

// ListSealed returns the names of a subdirectory's records.
func (e *Env) ListSealed(dir string) (names []record.Ref) {
	files, _ := os.ReadDir(e.Path(dir)) // The directory does not exist before the first record.
	for _, f := range files {
		if name, err := record.ParseRef(f.Name()); err == nil { // Other files are left over from interrupted writes.
			names = append(names, name)
		}
	}
	return names
}

// LoadSealed returns the records of a subdirectory by name. It logs those that it cannot read.
func LoadSealed[T any](e *Env, dir string) map[record.Ref]T {
	all := map[record.Ref]T{}
	for _, name := range e.ListSealed(dir) {
		var v T
		if err := e.ReadSealed(dir, name, &v); err != nil {
			e.Log.Warn("cannot read a record", "file", filepath.Join(e.Dir, dir, name.String()), "err", err)
			continue
		}
		all[name] = v
	}
	return all
}
