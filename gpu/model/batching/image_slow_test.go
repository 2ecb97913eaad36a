//go:build slow

package batching

import (
	"reflect"
	"testing"

	"idlemesh/gpu/model/protocol"
)

// Slow: it runs a vision model many times.
func TestImageBitsDependOnlyOnTheRequest(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		e, r, other := c.engine(), c.request(), c.request()
		clear(other.Pixels[len(other.Pixels)-100:])
		want, wantOther := c.run(e, r)[0], c.run(c.engine(), other)[0]
		same := func(how string, got result, want []protocol.Logprob) {
			if !reflect.DeepEqual(got.logprobs, want) {
				c.Errorf("%s: %v, want %v: %s", how, got.logprobs, want, got.last.Text)
			}
		}
		again := c.run(e, r)[0]
		same("from the prefix cache", again, want.logprobs)
		if again.last.Cached == 0 || again.work > want.work/2 {
			c.Errorf("a repeated request has %d cached tokens, and %d of %d work", again.last.Cached, again.work, want.work)
		}
		same("another image", c.run(e, other)[0], wantOther.logprobs)
		if reflect.DeepEqual(want.logprobs, wantOther.logprobs) {
			c.Error("the image has no effect")
		}
		// A sequence that is decoding makes the chunks small, and the cache cannot hold all of the others.
		crowd := []protocol.Request{{Text: "a", MaxTokens: 100, Sampling: r.Sampling}}
		for _, owner := range "aabcde" {
			r.Owner = string(owner)
			crowd = append(crowd, r)
		}
		for _, got := range c.run(c.engine(), crowd...)[1:] {
			same("in a batch", got, want.logprobs)
		}
		e = c.engine()
		upload(e, r)
		resumed := finish(c, e, 1, startOf(r, want.tokens[:2]...))[0]
		same("on another replica", resumed, want.logprobs[2*r.Logprobs:])
		if resumed.work > want.work/20 {
			c.Errorf("resuming is charged %d of %d", resumed.work, want.work)
		}
	})
}
