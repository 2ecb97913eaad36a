package servecmd

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// hubToken returns HF_TOKEN, or else the token that `hf auth login` has saved, or else "". It follows the variables by
// which huggingface_hub moves or ignores that file.
func hubToken() (string, error) {
	token := strings.TrimSpace(os.Getenv("HF_TOKEN"))
	disabled := strings.ToLower(os.Getenv("HF_HUB_DISABLE_IMPLICIT_TOKEN"))
	if token != "" || slices.Contains([]string{"1", "on", "yes", "true"}, disabled) {
		return token, nil
	}
	dir := cmp.Or(os.Getenv("HF_HOME"), cmp.Or(os.Getenv("XDG_CACHE_HOME"), "~/.cache")+"/huggingface")
	path := cmp.Or(os.Getenv("HF_TOKEN_PATH"), dir+"/token")
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(path, "~/") {
		path = filepath.Join(home, path[2:])
	}
	saved, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(saved)), err
}
