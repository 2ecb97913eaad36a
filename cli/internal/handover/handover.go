// Package handover shows an observer what a command passes to the code that acts on it, such as the configuration of a
// node or an entry for the ledger.
//
// A test can thus see what a flag has changed, even if the command would run forever or could not be repeated. As in
// net/http/httptrace, the observer travels in the context. meshctl itself installs none.
package handover

import "context"

// An Observer receives the values that a command is about to use, with a name for that step. It must not change them,
// and must be safe for concurrent use.
type Observer func(step string, values ...any)

type observerKey struct{}

// With returns a context whose commands report to the observer.
func With(ctx context.Context, o Observer) context.Context {
	return context.WithValue(ctx, observerKey{}, o)
}

// Report calls the context's observer, if it has one.
func Report(ctx context.Context, step string, values ...any) {
	if o, ok := ctx.Value(observerKey{}).(Observer); ok {
		o(step, values...)
	}
}
