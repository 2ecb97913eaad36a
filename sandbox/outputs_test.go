package sandbox

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"idlemesh/sandbox/frame"
)

// A slowDisk counts the files between their CloseWrite and their Close.
type slowDisk struct {
	Host
	io.Writer
	waiting, most, closed int
	err                   error
}

func (d *slowDisk) Create(string) (io.WriteCloser, error) { return d, nil }
func (d *slowDisk) CloseWrite()                           { d.waiting++ }

func (d *slowDisk) Close() error {
	d.most, d.waiting, d.closed = max(d.most, d.waiting), d.waiting-1, d.closed+1
	return d.err
}

func TestHalfClosedFilesAreBoundedAndAllClosed(t *testing.T) {
	const files = 3 * maxClosing
	for _, ending := range []string{"complete", "abandon", "fail"} {
		d := &slowDisk{Writer: io.Discard}
		o := outputs{h: d, left: files}
		for i := range files {
			if err := o.write(frame.Write{Name: fmt.Sprintf("out/%02d", i), Bytes: []byte{1}, End: true}); err != nil {
				t.Fatal(err)
			}
		}
		if ending == "fail" {
			d.err = errors.New("the disk is full")
		}
		if ending != "abandon" {
			err := o.complete(Exited)
			if !errors.Is(err, d.err) || err != nil && !strings.Contains(err.Error(), "out/23") {
				t.Errorf("%s: %v, want %v", ending, err, d.err)
			}
		}
		o.abandon()
		if d.closed != files || d.most != maxClosing+1 {
			t.Errorf("%s: closed %d files, of which %d waited at once", ending, d.closed, d.most)
		}
	}
}
