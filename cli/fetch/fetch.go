// Package fetch downloads a module: of bounded size, and by TLS or against a known hash.
package fetch

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"
)

// Errors of Get.
var (
	ErrSum      = errors.New("it is not the file that #sha256= names")
	ErrSize     = errors.New("too large for a module")
	ErrNotFound = errors.New("the server has no such file")
)

var errPlain = errors.New("anybody on the way can change what comes by http: use https, or add #sha256=HASH")

// idleTimeout is how long a server may be silent.
const idleTimeout = 30 * time.Second

// IsURL reports whether text names a download and not a file.
func IsURL(text string) bool {
	return strings.HasPrefix(text, "https://") || strings.HasPrefix(text, "http://")
}

// A Source is where a file is, and perhaps what it must be.
type Source struct {
	url       *url.URL
	sum       []byte
	transport http.RoundTripper // nil is the default
}

// Parse reads a URL that may end in #sha256=HASH.
func Parse(text string) (Source, error) {
	u, err := url.Parse(text)
	if err != nil {
		return Source{}, errors.Unwrap(err) // without the URL, which may hold a password
	}
	digits, named := strings.CutPrefix(u.Fragment, "sha256=")
	sum, err := hex.DecodeString(digits)
	switch {
	case u.Host == "":
		return Source{}, errors.New("it names no host")
	case u.Fragment != "" && (!named || err != nil || len(sum) != sha256.Size):
		return Source{}, errors.New("want #sha256= and 64 hexadecimal digits, as sha256sum prints them")
	case u.Scheme != "https" && !named:
		return Source{}, errPlain
	}
	return Source{url: u, sum: sum}, nil
}

// Name is the file's.
func (s Source) Name() string { return path.Base(s.url.Hostname() + "/" + s.url.Path) }

// String is the URL without password and query.
func (s Source) String() string { return s.url.Scheme + "://" + s.url.Host + s.url.EscapedPath() }

// Get returns the file, of at most limit bytes. report hears how far it is; a total of zero is
// not known.
func (s Source) Get(ctx context.Context, limit int64, report func(done, total uint64)) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("the server sent nothing for %v", idleTimeout)) })
	defer silence.Stop()
	r, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	defer r.Body.Close()
	var file []byte
	for part, n := make([]byte, 64<<10), 0; err == nil; {
		n, err = r.Body.Read(part)
		if file = append(file, part[:n]...); max(int64(len(file)), r.ContentLength) > limit {
			return nil, fmt.Errorf("%w: more than %d bytes", ErrSize, limit)
		}
		silence.Reset(idleTimeout)
		report(uint64(len(file)), uint64(max(r.ContentLength, 0)))
	}
	if err != io.EOF {
		return nil, fmt.Errorf("after %d bytes: %w", len(file), cmp.Or(context.Cause(ctx), err))
	}
	if sum := sha256.Sum256(file); len(s.sum) > 0 && !bytes.Equal(sum[:], s.sum) {
		return nil, fmt.Errorf("%w: its SHA-256 is %x", ErrSum, sum)
	}
	return file, nil
}

func (s Source) open(ctx context.Context) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url.String(), nil)
	if err != nil {
		return nil, err
	}
	q.Close = true
	r, err := (&http.Client{Transport: s.transport, CheckRedirect: s.follow}).Do(q)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), errors.Unwrap(err))
	}
	if r.StatusCode == http.StatusOK {
		return r, nil
	}
	r.Body.Close()
	if r.StatusCode == http.StatusNotFound {
		return nil, ErrNotFound
	}
	return nil, fmt.Errorf("the server answers %s", r.Status)
}

func (s Source) follow(next *http.Request, before []*http.Request) error {
	switch {
	case len(before) > 10:
		return errors.New("more than 10 redirects")
	case next.URL.Scheme != "https" && len(s.sum) == 0:
		return fmt.Errorf("redirected: %w", errPlain)
	}
	return nil
}
