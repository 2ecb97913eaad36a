package marketcmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A Plan is what submit has found out about a job before it asks for a quote. The zero value means nothing.
type Plan struct {
	Survey       client.Survey
	Work         *Work
	DeviceMemory uint64 // the peak in bytes
	Format       string // see jobspec.Options
	Forecast     *client.Forecast
}

// A forecastView is the part of a quote that comes from a Plan.
type forecastView struct {
	Timeout      float64      `json:"timeout_s,omitempty"`
	Duration     *[2]float64  `json:"duration_s,omitempty"` // on the fastest and the slowest node that fits
	DeviceMemory uint64       `json:"device_memory_bytes,omitempty"`
	Upload       *uint64      `json:"upload_bytes,omitempty"`
	Fetch        uint64       `json:"hub_bytes,omitempty"`          // bytes fetched from the hub, not uploaded
	Room         uint64       `json:"free_storage_bytes,omitempty"` // in the account's quota, before the upload
	Refusal      *refusalView `json:"refusal,omitempty"`
	Checks       string       `json:"checks,omitempty"`        // noChecks, wholeChecks or partChecks
	ChecksReason string       `json:"checks_reason,omitempty"` // see client.Forecast.CheckNote
	Inexact      bool         `json:"inexact,omitempty"`       // see client.Forecast
	Format       string       `json:"format,omitempty"`        // of large matmuls, if the job asks for one

	// These fields are set for data-parallel training.
	Exchange    *[2]float64 `json:"exchange_s,omitempty"`   // the part of Duration that is spent on the network
	OneDevice   *[2]float64 `json:"one_device_s,omitempty"` // the duration of the same training on one device
	OneIsFaster bool        `json:"one_device_is_faster,omitempty"`
}

// These values say how a job's tasks can be checked.
const (
	noChecks    = "none"
	wholeChecks = "whole"
	partChecks  = "parts"
)

type refusalView struct {
	ExitCode int    `json:"exit_code"`
	Message  string `json:"message"`
	Hint     string `json:"hint,omitempty"`
	Code     string `json:"code,omitempty"`
}

// view returns the printed form of a plan's estimates, for a job with the given offers and number of tasks.
func (p Plan) view(offers []wire.NodeOffer, shards uint32) forecastView {
	v := forecastView{DeviceMemory: p.DeviceMemory, Format: p.Format, Duration: p.Work.duration(offers, shards)}
	f := p.Forecast
	if f == nil {
		return v
	}
	v.Timeout, v.Upload = record.Millis(f.Limits.Wall).Duration().Seconds(), &f.Upload
	v.Fetch = f.Fetch
	v.Room, v.Inexact = f.Room, f.Inexact
	v.ChecksReason = f.CheckNote
	switch {
	case f.Check == record.Unchecked:
		v.Checks = noChecks
	case f.HasParts && f.Check != record.CheckAll:
		v.Checks = partChecks
	default:
		v.Checks = wholeChecks
	}
	v.refuse(f.Refusal)
	return v
}

// refuse makes an error the quote's refusal, unless the error is nil or the quote has a refusal.
func (v *forecastView) refuse(err error) {
	if err != nil && v.Refusal == nil {
		v.Refusal = &refusalView{term.Status(err), err.Error(), term.Hint(err), term.ErrorCode(err)}
	}
}

func fitsWhenFree(o wire.NodeOffer) bool {
	return len(o.Why) == 0 || slices.Equal(o.Why, []string{market.Busy.Explain()})
}

// duration returns the least and the most seconds for which a job's tasks compute, on the nodes that fit now or once
// they are free. It takes a node's speed from its benchmark, and a unit of fuel for a nanosecond.
func (w *Work) duration(offers []wire.NodeOffer, shards uint32) *[2]float64 {
	if w == nil {
		return nil
	}
	var seconds []float64
	for _, o := range offers {
		if fitsWhenFree(o) {
			kernels := time.Duration(w.Kernels).Minutes() * o.Time.Duration().Seconds()
			seconds = append(seconds, kernels+time.Duration(w.Fuel).Seconds())
		}
	}
	if len(seconds) == 0 {
		return nil
	}
	tasks := int(max(shards, 1))
	rounds := (tasks + len(seconds) - 1) / len(seconds)
	share := float64(rounds) / float64(tasks)
	return &[2]float64{share * slices.Min(seconds), share * slices.Max(seconds)}
}

func spanOfSeconds(s float64) string { return humanize.Span(record.Millis(1000 * s)) }

func rangeText(seconds [2]float64) string {
	ends := slices.Compact([]string{spanOfSeconds(seconds[0]), spanOfSeconds(seconds[1])})
	return "about " + strings.Join(ends, " to ")
}

func (v forecastView) durationText() string {
	if v.Duration == nil {
		return ""
	}
	text := rangeText(*v.Duration)
	if v.Timeout > 0 && v.Duration[1] > v.Timeout {
		text += fmt.Sprintf(", but --timeout is %s", spanOfSeconds(v.Timeout))
	}
	return text
}

func (v forecastView) memoryText() string {
	if v.DeviceMemory == 0 {
		return ""
	}
	return humanize.Size(v.DeviceMemory)
}

func (v forecastView) uploadText() string {
	if v.Upload == nil {
		return ""
	}
	if v.Fetch > 0 {
		return humanize.Size(*v.Upload) + ", and " + humanize.Size(v.Fetch) + " from the hub"
	}
	return humanize.Size(*v.Upload)
}

func (v forecastView) resultsText() string {
	if !v.Inexact {
		return ""
	}
	return "may differ between devices, because no exact device matches; see --exact"
}

// checksText warns of a job whose results may be paid without a check, even if they are drawn.
func (v forecastView) checksText(isTeam bool) string {
	const gatewayLimit = 60 // seconds on a provider, beyond which a gateway's CPU may need over an hour
	text, unchecked := v.Checks, "paid unchecked"
	if isTeam {
		unchecked = "not checked"
	}
	switch {
	case v.Checks == noChecks:
		text = "none; the results are " + unchecked
	case v.Checks == wholeChecks && v.Duration != nil && v.Duration[0] > gatewayLimit:
		text = "only of whole tasks; one that no node can repeat is " + unchecked
	case v.ChecksReason == "":
		return ""
	}
	return strings.TrimSuffix(text+" · "+term.Clean(v.ChecksReason), " · ")
}
