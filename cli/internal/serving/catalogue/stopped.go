package catalogue

import (
	"os"

	"idlemesh/mesh/atomicfile"
)

// The mark is an empty file beside the entry, because earlier releases reject an entry with an unknown field.
func (c Catalogue) stoppedPath(name string) string {
	return c.path(toFileName.Replace(name) + ".stopped")
}

// Stopped reports whether servers are to leave a model out.
func (c Catalogue) Stopped(name string) bool {
	_, err := os.Stat(c.stoppedPath(name))
	return err == nil
}

// SetStopped marks a model as stopped, or removes the mark. Put and Remove also remove it.
func (c Catalogue) SetStopped(name string, stopped bool) error {
	if _, err := c.Get(name); err != nil {
		return err
	} else if stopped {
		return atomicfile.WriteFile(c.stoppedPath(name), nil)
	}
	return os.RemoveAll(c.stoppedPath(name))
}
