// Package hub reads the files of public models from Hugging Face or a mirror, without credentials.
//
// It contacts only the configured address and the targets of its redirects. A Client is safe for concurrent use, and a
// Reader is not.
package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	probeTimeout = 5 * time.Second
	maxRedirects = 10
	maxAttempts  = 3 // consecutive attempts that may each deliver less than leastProgress
	// leastProgress is the number of bytes that a response must deliver within Client.Stall.
	leastProgress = 1 << 20
)

var (
	errStalled   = errors.New("the download has stalled")
	errNotPublic = errors.New("the hub does not offer it without a login")
	errGone      = errors.New("the hub has no such file at that commit")
	errOtherFile = errors.New("the hub's file has another SHA-256")
	errRedirect  = errors.New("the hub redirects too often, or from HTTPS to HTTP")
)

// A Client reads from one hub.
type Client struct {
	URL string
	// Transport sends the requests. Nil means http.DefaultTransport.
	Transport http.RoundTripper
	// Stall is how long a response may take for a MiB before it is requested again. Zero means 15 seconds.
	Stall time.Duration
}

// A transientError is a failure after which the same request may succeed.
type transientError struct {
	error
	retryAfter time.Duration
}

// A ConnectionError says that the hub did not answer. Its text hides the cause, which may name the operator's hosts.
type ConnectionError struct{ Cause error }

func (ConnectionError) Error() string { return "the connection to the hub has failed" }

func (e transientError) Unwrap() error { return e.error }

// Probe returns an error unless the hub offers a file now. It gives up after a few seconds.
func (c Client) Probe(ctx context.Context, f wire.HubFile) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	r, err := c.request(ctx, http.MethodHead, f, "")
	if err != nil {
		return err
	}
	return r.Body.Close()
}

// request returns a successful response.
func (c Client) request(ctx context.Context, method string, f wire.HubFile, byteRange string) (*http.Response, error) {
	if err := f.Check(); err != nil {
		return nil, err
	}
	path := url.URL{Path: "/" + f.Repository + "/resolve/" + f.Commit + "/" + f.Path}
	q, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(c.URL, "/")+path.EscapedPath(), nil)
	if err != nil {
		return nil, ConnectionError{err}
	}
	q.Header.Set("User-Agent", "idlemesh")
	q.Header.Set("Accept-Encoding", "identity")
	if byteRange != "" {
		q.Header.Set("Range", "bytes="+byteRange)
	}
	client := http.Client{Transport: c.Transport, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects || q.URL.Scheme == "https" && next.URL.Scheme != "https" {
			return errRedirect
		}
		return checkHash(next.Response, f)
	}}
	r, err := client.Do(q)
	switch op, _ := errors.AsType[*net.OpError](err); {
	case errors.Is(err, errRedirect) || errors.Is(err, errOtherFile):
		return nil, errors.Unwrap(err)
	case op != nil && op.Op == "dial": // Waiting does not give a gateway access to the internet.
		return nil, ConnectionError{err}
	case err != nil:
		return nil, transientError{error: ConnectionError{err}}
	}
	if err := cmp.Or(checkStatus(r), checkHash(r, f)); err != nil {
		r.Body.Close()
		return nil, err
	}
	return r, nil
}

// checkHash compares the SHA-256 that the hub states for a large file. A mirror need not state one.
func checkHash(r *http.Response, f wire.HubFile) error {
	stated := strings.Trim(strings.TrimPrefix(r.Header.Get("X-Linked-Etag"), "W/"), `"`)
	if len(stated) == len(f.SHA256) && stated != f.SHA256 {
		return errOtherFile
	}
	return nil
}

// checkStatus turns an unsuccessful HTTP status into an error, which is a transientError if a retry may succeed.
func checkStatus(r *http.Response) error {
	code := r.StatusCode
	err := fmt.Errorf("the hub returned %d %s", code, http.StatusText(code))
	switch {
	case code == http.StatusOK || code == http.StatusPartialContent:
		return nil
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return errNotPublic
	case code == http.StatusNotFound:
		return errGone
	case code == http.StatusTooManyRequests || code >= http.StatusInternalServerError:
		return transientError{err, RetryAfter(r)}
	}
	return err
}

// A Reader reads ranges of one file. Ranges that follow each other closely share a response, because the hub limits
// the number of requests. A response that breaks or stalls is continued by another.
type Reader struct {
	client   Client
	file     wire.HubFile
	end      int64
	patience time.Duration // how much longer the reader may wait between attempts, in all
	failures int

	// These fields describe the open response, if body is not nil.
	body         io.ReadCloser
	cancel       context.CancelFunc
	position     int64
	ignoresRange bool
	delivered    int           // bytes since the last leastProgress
	waited       time.Duration // for those bytes
}

// Open returns a reader for the part of a file before the offset end. The caller must close it. The reader retries
// failed requests, and gives up once the waits between them would exceed patience in total.
func (c Client) Open(f wire.HubFile, end int64, patience time.Duration) *Reader {
	c.Stall = cmp.Or(c.Stall, 15*time.Second)
	return &Reader{client: c, file: f, end: end, patience: patience}
}

// Close ends the open response.
func (r *Reader) Close() {
	if r.body != nil {
		r.cancel()
		r.body.Close()
		r.body = nil
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// Range returns some bytes of the file, which can be read until the next call. All calls must have the same context.
func (r *Reader) Range(ctx context.Context, offset, length int64) io.Reader {
	if gap := offset - r.position; gap < 0 || gap > length && !r.ignoresRange {
		r.Close()
	}
	return io.LimitReader(readerFunc(func(p []byte) (int, error) {
		for len(p) > 0 {
			n, err := r.readAt(ctx, p, offset)
			offset += int64(n)
			if err != nil {
				r.Close()
				err = r.backOff(ctx, err)
			}
			if n > 0 || err != nil {
				return n, err
			}
		}
		return 0, nil
	}), length)
}

// backOff waits until a failed request may be repeated, or returns why it may not.
func (r *Reader) backOff(ctx context.Context, cause error) error {
	transient, ok := errors.AsType[transientError](cause)
	wait := max(transient.retryAfter, time.Duration(r.failures)*time.Second)
	r.failures++
	if ok && r.failures < maxAttempts && wait <= r.patience && delay.Sleep(ctx, wait) {
		r.patience -= wait
		return nil
	}
	return cmp.Or(context.Cause(ctx), cause)
}

// readAt takes one step: it sends a request, skips bytes before the offset, or reads bytes from there.
func (r *Reader) readAt(ctx context.Context, p []byte, offset int64) (int, error) {
	if r.body == nil {
		return 0, r.connect(ctx, offset)
	}
	if gap := offset - r.position; gap > 0 {
		_, err := r.receive(p[:min(gap, int64(len(p)))])
		return 0, err
	}
	n, err := r.receive(p)
	if r.delivered == 0 && n > 0 { // Skipped bytes do not count, because every attempt may deliver them again.
		r.failures = 0
	}
	return n, err
}

// connect requests the file from an offset on, and makes that the open response.
func (r *Reader) connect(ctx context.Context, offset int64) error {
	ctx, cancel := context.WithCancel(ctx)
	stalled := time.AfterFunc(r.client.Stall, cancel)
	response, err := r.client.request(ctx, http.MethodGet, r.file, fmt.Sprint(offset, "-", r.end-1))
	stalled.Stop()
	if err != nil {
		cancel()
		return err
	}
	r.body, r.cancel = response.Body, cancel
	r.position, r.delivered, r.waited = 0, 0, 0
	r.ignoresRange = response.StatusCode == http.StatusOK
	if r.ignoresRange {
		return nil
	}
	r.position = offset
	return SkipTo(response, offset)
}

// receive reads from the response. Only the time in here counts towards a stall, because the caller's disk may be slow.
func (r *Reader) receive(p []byte) (int, error) {
	began, stalled := time.Now(), time.AfterFunc(r.client.Stall-r.waited, r.cancel)
	n, err := r.body.Read(p)
	isStalled := !stalled.Stop()
	r.position += int64(n)
	r.delivered += n
	r.waited += time.Since(began)
	if r.delivered >= leastProgress {
		r.delivered, r.waited = 0, 0
	}
	switch {
	case isStalled:
		return n, transientError{error: errStalled}
	case err != nil && n == 0: // Otherwise the next read fails.
		return 0, transientError{error: ConnectionError{err}}
	}
	return n, nil
}
