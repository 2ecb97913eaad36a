// Package apikey stores the API keys of HTTP clients and meters their spending.
//
// Each key is a file named after the hash of its secret and is read on every use, so creating or removing a key takes
// effect immediately in every process. The package is safe for concurrent use.
package apikey

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// These errors explain why a key is rejected.
var (
	ErrUnknown = errors.New("no such API key")
	ErrExpired = errors.New("the API key has expired")
	ErrExists  = errors.New("an API key with that name already exists")
)

// A Key holds the permissions of one API secret. The zero Key represents the home's owner.
type Key struct {
	ID      string        `json:"-"` // SHA-256 of the secret
	Name    string        `json:"name"`
	Created time.Time     `json:"created"`
	Expires time.Time     `json:"expires,omitzero"`  // zero means never
	Cap     record.Amount `json:"cap_ucr,omitempty"` // spending cap; zero means unlimited
	Models  []string      `json:"models,omitempty"`  // allowed models; empty means all
}

// Allows reports whether the key may use a model.
func (k Key) Allows(model string) bool { return len(k.Models) == 0 || slices.Contains(k.Models, model) }

// A Store is a directory of API keys.
type Store string

// In returns the key store in a home directory.
func In(home string) Store { return Store(filepath.Join(home, "api-keys")) }

// Prefix is the start of every secret.
const Prefix = "im-"

const keyFile, spentFile = ".json", ".spent"

func idOf(secret string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(secret))) }

// Add stores a key and returns its secret. Only the hash of the secret is stored.
func (s Store) Add(k Key) (secret string, err error) {
	if _, err := s.named(k.Name); err == nil {
		return "", ErrExists
	} else if !errors.Is(err, ErrUnknown) {
		return "", err
	}
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return "", err
	}
	secret = newSecret()
	return secret, s.write(idOf(secret)+keyFile, k)
}

// Check returns the key for a secret, or an error if the key is unknown or expired.
func (s Store) Check(secret string) (Key, error) { return s.ByID(idOf(secret)) }

// ByID is like Check for the ID of a key. The empty ID gives the zero Key.
func (s Store) ByID(id string) (Key, error) {
	k := Key{ID: id}
	if id == "" {
		return k, nil
	}
	err := s.read(k.ID+keyFile, &k)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = ErrUnknown
	case err == nil && !k.Expires.IsZero() && time.Now().After(k.Expires):
		err = ErrExpired
	}
	return k, err
}

// List returns all keys, sorted by name.
func (s Store) List() (keys []Key, err error) {
	files, err := os.ReadDir(string(s))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, f := range files {
		if id, ok := strings.CutSuffix(f.Name(), keyFile); ok && len(id) == 2*sha256.Size {
			k := Key{ID: id}
			if err := s.read(f.Name(), &k); err != nil {
				return nil, err
			}
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, func(a, b Key) int { return strings.Compare(a.Name, b.Name) })
	return keys, nil
}

// Remove revokes the key with the given name.
func (s Store) Remove(name string) (Key, error) {
	k, err := s.named(name)
	if err != nil {
		return k, err
	}
	return k, os.Remove(filepath.Join(string(s), k.ID+keyFile))
}

func (s Store) named(name string) (Key, error) {
	keys, err := s.List()
	if err != nil {
		return Key{}, err
	}
	if i := slices.IndexFunc(keys, func(k Key) bool { return k.Name == name }); i >= 0 {
		return keys[i], nil
	}
	return Key{}, ErrUnknown
}

func (s Store) read(name string, v any) error {
	path := filepath.Join(string(s), name)
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}
	return nil
}

func (s Store) write(name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(filepath.Join(string(s), name), b)
}
