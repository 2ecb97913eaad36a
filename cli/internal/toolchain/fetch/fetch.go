// Package fetch downloads modules over HTTP with a size limit.
//
// A download must be authenticated, either by TLS or by a SHA-256 hash in the URL. A Source is safe for concurrent
// use.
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

// Errors returned by Get.
var (
	ErrSum      = errors.New("the download does not match its SHA-256 checksum")
	ErrSize     = errors.New("the file exceeds the size limit for a module")
	ErrNotFound = errors.New("file not found on the server")
)

var errInsecure = errors.New("plain http can be tampered with: use https, or add #sha256=HASH")

// idleTimeout is how long a download may go without receiving data.
const idleTimeout = 30 * time.Second

// IsURL reports whether text is an HTTP or HTTPS URL.
func IsURL(text string) bool {
	return strings.HasPrefix(text, "https://") || strings.HasPrefix(text, "http://")
}

// A Source is the URL of a file and, optionally, its expected SHA-256 hash.
type Source struct {
	url       *url.URL
	sum       []byte
	transport http.RoundTripper // nil means http.DefaultTransport
}

// Parse reads a URL that may end in #sha256=HASH.
func Parse(text string) (Source, error) {
	u, err := url.Parse(text)
	if err != nil {
		return Source{}, errors.Unwrap(err) // Unwrapping drops the URL, which may contain a password.
	}
	digits, named := strings.CutPrefix(u.Fragment, "sha256=")
	sum, err := hex.DecodeString(digits)
	switch {
	case u.Host == "":
		return Source{}, errors.New("missing host")
	case u.Fragment != "" && (!named || err != nil || len(sum) != sha256.Size):
		return Source{}, errors.New("expected #sha256= followed by 64 hexadecimal digits, as printed by sha256sum")
	case u.Scheme != "https" && !named:
		return Source{}, errInsecure
	}
	return Source{url: u, sum: sum}, nil
}

// Name returns the file's base name.
func (s Source) Name() string { return path.Base(s.url.Hostname() + "/" + s.url.Path) }

// String returns the URL without credentials and query.
func (s Source) String() string { return s.url.Scheme + "://" + s.url.Host + s.url.EscapedPath() }

// Get downloads the file, which may be at most limit bytes. It calls report with its progress; total is zero if the
// size is unknown.
func (s Source) Get(ctx context.Context, limit int64, report func(done, total uint64)) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("the server sent nothing for %v", idleTimeout)) })
	defer idle.Stop()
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
		idle.Reset(idleTimeout)
		report(uint64(len(file)), uint64(max(r.ContentLength, 0)))
	}
	if err != io.EOF {
		return nil, fmt.Errorf("after %d bytes: %w", len(file), cmp.Or(context.Cause(ctx), err))
	}
	if sum := sha256.Sum256(file); len(s.sum) > 0 && !bytes.Equal(sum[:], s.sum) {
		return nil, fmt.Errorf("%w: the file's SHA-256 is %x", ErrSum, sum)
	}
	return file, nil
}

func (s Source) open(ctx context.Context) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url.String(), nil)
	if err != nil {
		return nil, err
	}
	q.Close = true
	r, err := (&http.Client{Transport: s.transport, CheckRedirect: s.checkRedirect}).Do(q)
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
	return nil, fmt.Errorf("the server responded with %s", r.Status)
}

func (s Source) checkRedirect(next *http.Request, before []*http.Request) error {
	switch {
	case len(before) > 10:
		return errors.New("more than 10 redirects")
	case next.URL.Scheme != "https" && len(s.sum) == 0:
		return fmt.Errorf("redirected: %w", errInsecure)
	}
	return nil
}
