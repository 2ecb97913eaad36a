package wire

import (
	"errors"
	"strings"
	"time"
)

// retryPrefix starts the Next field of an overload. The time travels as text for the reason that Condition gives.
const retryPrefix = "retry after "

// Overloaded returns an Unavailable error that asks the caller to wait before it tries again.
func Overloaded(reason string, wait time.Duration) *Error {
	return &Error{Code: Unavailable, Text: reason, Next: retryPrefix + wait.String()}
}

// RetryAfter reports whether err comes from Overloaded, and returns the time to wait, which is at most a minute.
func RetryAfter(err error) (wait time.Duration, overloaded bool) {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Code != Unavailable {
		return 0, false
	}
	text, ok := strings.CutPrefix(e.Next, retryPrefix)
	if wait, err = time.ParseDuration(text); !ok || err != nil || wait <= 0 {
		return 0, false
	}
	return min(wait, time.Minute), true
}
