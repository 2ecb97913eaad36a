package fitting

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// checkAdvice handles a job that the gateway would refuse with the advice to ask for less memory, which cannot work. It
// returns that refusal with better advice: the flags with which the node large would take the job, or else how to get
// more memory. It returns nil if the gateway's answer needs no correction.
func (need MemoryNeed) checkAdvice(
	ctx context.Context, cl *client.Client, r client.Request, large record.NodeID, offers []wire.NodeOffer,
) error {
	q, err := cl.Quote(ctx, r)
	if err != nil || q.Err == nil || !need.isAbove(q.Err.Next) {
		return err
	}
	pinned := r.Needs.Node != record.NodeID{}
	r.Needs.Node = large
	alone, err := cl.Quote(ctx, r)
	switch {
	case err != nil:
		return err
	case alone.Err == nil && pinned:
		q.Err.Next = "without --node"
	case alone.Err != nil && !need.isAbove(alone.Err.Next) && !strings.Contains(alone.Err.Next, "--node"):
		q.Err.Next = alone.Err.Next
		if pinned && !strings.Contains(q.Err.Next, market.NoFlagHelps) {
			q.Err.Next += " without --node"
		}
	default:
		q.Err.Next = need.Advice(need.Bytes, offers)
	}
	q.Err.Text = fmt.Sprintf("%s need %s of device memory, and %s", need.What, humanize.Size(need.Bytes),
		lowerMemory.ReplaceAllString(q.Err.Text, ""))
	return fmt.Errorf("submit: %w", q.Err)
}

var (
	lowerMemory = regexp.MustCompile(` \(try (without )?--min-vram[^)]*\)`)
	minVRAM     = regexp.MustCompile(`without --min-vram|--min-vram (\S+)`)
)

// isAbove reports whether the need exceeds the memory that a gateway's advice tells the job to ask for.
func (need MemoryNeed) isAbove(advice string) bool {
	match := minVRAM.FindStringSubmatch(advice)
	if match == nil {
		return false
	}
	bytes, _ := humanize.ParseSize(match[1]) // Without the flag, the size is zero.
	return bytes < need.Bytes
}

func (need MemoryNeed) refusal(largest record.Device, offers []wire.NodeOffer) error {
	needed, offered := humanize.Sizes(need.Bytes, largest.VRAM)
	return &term.Refusal{Status: term.Codes[wire.NoMatch], Next: need.Advice(largest.VRAM, offers),
		Text: fmt.Sprintf("submit: %s need %s of device memory, but the largest node has %s; nothing was uploaded",
			need.What, needed, offered)}
}

// Advice says what the tenant or a provider can do if the largest device is too small.
func (need MemoryNeed) Advice(largest uint64, offers []wire.NodeOffer) string {
	const mebibyte = 1 << 20
	size := humanize.SizeFlag((need.Bytes + mebibyte - 1) / mebibyte * mebibyte)
	provider := "adding a provider whose device has " + size
	if slices.ContainsFunc(offers, func(o wire.NodeOffer) bool { return o.Device.Backend == "cpu" }) {
		provider = "asking the provider of a CPU to use meshctl node run --cpu-memory " + size
	}
	if own := need.Remedies(largest); len(own) > 0 {
		return strings.Join(own, ", ") + ", or " + provider
	}
	return provider + "; " + market.NoFlagHelps
}
