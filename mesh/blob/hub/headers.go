package hub

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// RetryAfter returns the wait that a response asks for, or zero.
func RetryAfter(r *http.Response) time.Duration {
	after := r.Header.Get("Retry-After")
	if r.StatusCode == http.StatusTooManyRequests && after == "" {
		return untilReset(r.Header)
	}
	if at, notDate := http.ParseTime(after); notDate == nil {
		return time.Until(at)
	}
	seconds, _ := strconv.ParseUint(after, 10, 16) // A missing header gives zero, and a huge value the maximum.
	return time.Duration(seconds) * time.Second
}

var secondsToReset = regexp.MustCompile(`;\s*t=(\d+)`)

// untilReset returns the rest of the rate limit's window, from a header such as `RateLimit: "api";r=0;t=55`.
func untilReset(h http.Header) (wait time.Duration) {
	for _, match := range secondsToReset.FindAllStringSubmatch(strings.Join(h.Values("RateLimit"), ","), -1) {
		seconds, _ := strconv.ParseUint(match[1], 10, 16)      // A huge value gives the maximum.
		wait = max(wait, time.Duration(seconds+1)*time.Second) // The header may be rounded down.
	}
	return wait
}

// SkipTo makes sure that the next byte of a response is the one at the given offset of the file.
func SkipTo(r *http.Response, offset int64) error {
	if r.StatusCode == http.StatusOK { // The server ignored the range, and sends the file from its start.
		_, err := io.CopyN(io.Discard, r.Body, offset)
		return err
	}
	if got := r.Header.Get("Content-Range"); !strings.HasPrefix(got, fmt.Sprint("bytes ", offset, "-")) {
		return fmt.Errorf("the hub returned the range %.80q, want one from byte %d", got, offset)
	}
	return nil
}
