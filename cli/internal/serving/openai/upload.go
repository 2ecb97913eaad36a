package openai

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"time"

	"idlemesh/cli/internal/serving/web"
)

const (
	// maxUpload is 18 hours of WAV at Whisper's sample rate, and 37 hours of MP3 at 128 kbit/s.
	maxUpload    = 2 << 30
	maxFields    = 64
	maxFieldSize = 16 << 10
)

// A largeBody limits the size of a request's body. It allows a minute for each mebibyte, instead of for the whole.
type largeBody struct {
	io.ReadCloser
	controller *http.ResponseController
	credit     int // bytes until the deadline is extended
}

func newLargeBody(w http.ResponseWriter, r *http.Request, limit int64) *largeBody {
	return &largeBody{ReadCloser: http.MaxBytesReader(w, r.Body, limit), controller: http.NewResponseController(w)}
}

func (b *largeBody) Read(p []byte) (int, error) {
	if b.credit <= 0 {
		b.credit = 1 << 20
		_ = b.controller.SetReadDeadline(time.Now().Add(time.Minute)) // httptest recorders do not support deadlines.
	}
	n, err := b.ReadCloser.Read(p)
	b.credit -= n
	return n, err
}

// finish reads to the end of the body, from where on net/http watches for a disconnect, and lifts the deadline. It
// converts the error with which the caller stopped reading, if there is one.
func (b *largeBody) finish(err error) error {
	if err == nil {
		_, err = io.Copy(io.Discard, b)
	}
	tooLarge, _ := errors.AsType[*http.MaxBytesError](err)
	switch {
	case err == nil:
		_ = b.controller.SetReadDeadline(time.Time{})
	case tooLarge != nil:
		return &web.Error{
			Status: 413, Code: "request_too_large",
			Message: fmt.Sprintf("the request exceeds %d MiB; split it into smaller requests", tooLarge.Limit>>20),
		}
	case !errors.As(err, new(*web.Error)) && !errors.As(err, new(*fs.PathError)):
		return invalid("", "the body cannot be read: %.200v", err)
	}
	return err
}

// An upload is a multipart form with one file. The file is kept on disk, because it may be large and the fields may
// follow it.
type upload struct {
	url.Values
	file *os.File
}

// read parses the body of a request. The caller must close the upload even after an error.
func (u *upload) read(w http.ResponseWriter, r *http.Request) error {
	body := newLargeBody(w, r, maxUpload)
	r.Body, u.Values = body, url.Values{}
	if err := body.finish(u.readParts(r, u.store)); err != nil {
		return err
	}
	if u.file == nil {
		return invalid("file", "an audio file is required")
	}
	_, err := u.file.Seek(0, io.SeekStart)
	return err
}

// readParts collects the fields of a form, and passes its file to store.
func (u *upload) readParts(r *http.Request, store func(filename string, content io.Reader) error) error {
	parts, err := r.MultipartReader()
	if err != nil {
		return invalid("", "the body must be multipart/form-data, with a file and its fields")
	}
	for range maxFields {
		part, err := parts.NextPart()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if name := part.FormName(); name == "file" {
			err = store(part.FileName(), part)
		} else {
			err = u.addField(name, part)
		}
		if err != nil {
			return err
		}
	}
	return invalid("", "the form must have fewer than %d fields", maxFields)
}

func (u *upload) addField(name string, r io.Reader) error {
	value, err := io.ReadAll(io.LimitReader(r, maxFieldSize+1))
	if len(value) > maxFieldSize {
		return invalid("", "the field %.40q exceeds %d KiB", name, maxFieldSize>>10)
	}
	u.Add(name, string(value))
	return err
}

func (u *upload) store(_ string, r io.Reader) (err error) {
	if u.file != nil {
		return invalid("file", "only one file is allowed")
	}
	if u.file, err = os.CreateTemp("", "meshctl-audio-"); err != nil {
		return err
	}
	_ = os.Remove(u.file.Name()) // Then even a killed server leaves no recording behind. Windows needs close for that.
	_, err = io.Copy(u.file, r)
	return err
}

func (u *upload) close() {
	if u.file != nil {
		u.file.Close()
		os.Remove(u.file.Name())
	}
}
