package catalogue

import (
	"cmp"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	stallTimeout = time.Minute // how long a response may deliver nothing
	rangeSize    = 256 << 20   // bytes in one request
	maxRetries   = 6           // in a row, without any progress
	maxWait      = 5 * time.Minute
)

var errGated = fmt.Errorf("%w: check the name; for a gated model, accept its terms, "+
	"and set HF_TOKEN or run hf auth login", fs.ErrPermission)

var errTokenRejected = fmt.Errorf("%w: the hub rejects the token, which may have expired, and has no public model of "+
	"this name; run hf auth login again, or renew HF_TOKEN", fs.ErrPermission)

// A transientError is a failure after which the same request may succeed.
type transientError struct {
	error
	retryAfter time.Duration // the wait that the server asked for, or zero
}

func (e transientError) Unwrap() error { return e.error }

// retry calls attempt until it succeeds or fails for good, with exponential backoff.
func (h Hub) retry(ctx context.Context, attempt func() error) error {
	pauses := delay.Backoff(cmp.Or(h.RetryDelay, time.Second), maxWait)
	for retries := 0; ; retries++ {
		err := attempt()
		transient, ok := errors.AsType[transientError](err)
		if !ok || retries == maxRetries || ctx.Err() != nil {
			return err
		}
		wait := min(max(transient.retryAfter, pauses.NextBackOff()), maxWait)
		if h.Retrying != nil {
			h.Retrying(err, wait)
		}
		if !delay.Sleep(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}

// get sends one request, for a byte range unless that is empty, and passes a successful response to the callback.
func (h Hub) get(ctx context.Context, path, byteRange string, use func(*http.Response) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(errors.New("the download has stalled")) })
	defer stalled.Stop()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(h.URL, "/")+path, nil)
	if err != nil {
		return err
	}
	if h.Token != "" {
		q.Header.Set("Authorization", "Bearer "+h.Token) // net/http drops this header on a redirect to another domain.
	}
	if byteRange != "" {
		q.Header.Set("Range", "bytes="+byteRange)
	}
	r, err := http.DefaultClient.Do(q)
	if err != nil {
		err = fmt.Errorf("%s cannot be reached: %w", q.URL.Host, errors.Unwrap(err))
		// A broken connection is retried. A wrong address or certificate is not, because waiting does not fix it.
		op, _ := errors.AsType[*net.OpError](err)
		if op != nil && op.Op == "read" || errors.Is(err, io.EOF) || ctx.Err() != nil {
			return transientError{error: err}
		}
		return err
	}
	defer r.Body.Close()
	if r.StatusCode == http.StatusUnauthorized && h.Token != "" {
		return errTokenRejected
	}
	if err := statusError(r); err != nil {
		return err
	}
	r.Body = watchedBody{r.Body, stalled}
	return use(r)
}

func statusError(r *http.Response) error {
	err := fmt.Errorf("the hub returned %s", r.Status)
	switch code := r.StatusCode; {
	case code == http.StatusOK || code == http.StatusPartialContent:
		return nil
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return errGated
	case code == http.StatusNotFound:
		return ErrNotFound
	case code == http.StatusTooManyRequests || code >= 500:
		return transientError{err, hub.RetryAfter(r)}
	}
	return err
}

// A watchedBody restarts the stall timer on each read, and marks read errors as transient.
type watchedBody struct {
	io.ReadCloser
	stalled *time.Timer
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.stalled.Reset(stallTimeout)
	if err != nil && err != io.EOF {
		err = transientError{error: err}
	}
	return n, err
}

// copyRange writes the bytes of a file from offset have to offset end at the same offsets of w. After a broken
// response it continues where that ended, and the count of retries starts again.
func (r *repository) copyRange(
	ctx context.Context, f hubFile, w io.WriterAt, have, end int64, report func(have int64),
) (err error) {
	for have < end && err == nil {
		err = r.retry(ctx, func() error {
			before := have
			byteRange := fmt.Sprint(have, "-", min(have+rangeSize, end)-1)
			err := r.get(ctx, r.urlPath(f), byteRange, func(a *http.Response) error {
				if err := hub.SkipTo(a, before); err != nil {
					return err
				}
				return copyWithProgress(ctx, io.NewOffsetWriter(w, before), io.LimitReader(a.Body, end-before),
					func(done int64) {
						have = before + done
						report(have)
					})
			})
			if _, broken := errors.AsType[transientError](err); broken && have > before {
				return nil
			}
			if err == io.EOF || err == nil && have == before {
				return fmt.Errorf("the hub has fewer than the %d bytes that it lists", f.Size)
			}
			return err
		})
	}
	return err
}

// download saves a file under path, unless it is there already. An incomplete download is kept next to it.
func (r *repository) download(ctx context.Context, f hubFile, path string) error {
	if r.Found != nil && f.LFS.SHA256 != "" && r.isPublic {
		r.Found(wire.HubFile{Repository: r.name, Commit: r.commit, Path: f.Name, SHA256: f.LFS.SHA256})
	}
	if r.verify(ctx, f, path) == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	part, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	have, err := part.Seek(0, io.SeekEnd)
	if err == nil {
		err = r.copyRange(ctx, f, part, have, f.Size, func(have int64) { r.report("fetch", f, have) })
	}
	if err = errors.Join(err, part.Sync(), part.Close()); err == nil {
		err = r.verify(ctx, f, part.Name())
	}
	if errors.Is(err, errChecksum) {
		err = errors.Join(err, os.Remove(part.Name()))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	return os.Rename(part.Name(), path)
}

// report shows the progress of weights, with a line for each shard. Other files are too small to need one.
func (r *repository) report(verb string, f hubFile, done int64) {
	if isWeights(f.Name) {
		r.Progress(strings.TrimSpace(verb+" "+shardNumber(f.Name)), done, f.Size)
	}
}

func isWeights(name string) bool {
	ext := filepath.Ext(name)
	return ext == ".gguf" || ext == ".safetensors" || strings.Contains(filepath.Base(name), ".onnx")
}

// shardNumber returns "2/3" for a name such as model-00002-of-00003.safetensors, and "" for any other name.
func shardNumber(name string) string {
	var i, n int
	stem := strings.TrimSuffix(name, filepath.Ext(name))
	if _, err := fmt.Sscanf(stem[max(0, len(stem)-14):], "%5d-of-%5d", &i, &n); err != nil {
		return ""
	}
	return fmt.Sprint(i, "/", n)
}

var errChecksum = errors.New("checksum mismatch; the download was removed")

// verify compares a local file with the checksum that the hub lists.
func (r *repository) verify(ctx context.Context, f hubFile, path string) error {
	got, want := "", f.LFS.SHA256
	if want != "" {
		local, err := hashFile(ctx, path, func(verb string, done, _ int64) { r.report(verb, f, done) })
		if err != nil {
			return err
		}
		got = local.Hash
	} else {
		local, err := os.Open(path)
		if err != nil {
			return err
		}
		defer local.Close()
		h := sha1.New()
		fmt.Fprintf(h, "blob %d\x00", f.Size)
		if _, err := io.Copy(h, local); err != nil {
			return err
		}
		got, want = fmt.Sprintf("%x", h.Sum(nil)), f.BlobID
	}
	if got != want {
		return errChecksum
	}
	return nil
}
