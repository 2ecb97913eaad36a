package devicetest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	absolutePath = regexp.MustCompile(`(^|[\s"'(\[=:,` + "`" + `])(?:~?/|[A-Za-z]:[\\/]|\\\\)[^\s"'()\[\]:,;]+`)
	gpuUUID      = regexp.MustCompile(`(?:GPU|MIG)-[0-9a-fA-F-]{36}`)
)

// Redact removes from a text what could identify this machine or its user: paths, the host name and the UUIDs of GPUs.
func Redact(text string) string {
	host, _ := os.Hostname() // An unknown name is empty, like an unknown directory.
	home, _ := os.UserHomeDir()
	exe, _ := os.Executable()
	return redact(text, host, filepath.Dir(exe), os.TempDir(), home)
}

// redact replaces absolute paths, GPU UUIDs and the host's name in text with placeholders. It recognises paths below
// dirs even if those directories' names contain spaces or punctuation.
func redact(text, host string, dirs ...string) string {
	for _, dir := range dirs {
		if strings.ContainsAny(dir, ` "'()[],;`) { // The pattern of a path would end at these.
			text = strings.ReplaceAll(text, dir, "/dir")
		}
	}
	text = absolutePath.ReplaceAllString(text, "${1}PATH")
	text = gpuUUID.ReplaceAllString(text, "UUID")
	short, _, _ := strings.Cut(host, ".")
	if short == "" {
		return text
	}
	name := regexp.MustCompile(`\b(?:` + regexp.QuoteMeta(host) + "|" + regexp.QuoteMeta(short) + `)\b`)
	return name.ReplaceAllString(text, "HOST")
}
