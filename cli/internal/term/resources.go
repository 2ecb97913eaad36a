package term

import (
	"fmt"

	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A Resource is a provider's use of one part of its machine, in words and in numbers.
type Resource struct {
	Name, Text string
	wire.Use
}

// Resources describes a provider's use of the disk, the network and the CPU.
func Resources(r wire.ResourcesReply) []Resource {
	threads := func(n uint64) string { return fmt.Sprintf("%.3g", float64(n)/1000) }
	all := []Resource{
		{"disk", describeUse(r.Disk, humanize.Size), r.Disk},
		{"upload", describeUse(r.Upload, humanize.BitRate), r.Upload},
		{"download", describeUse(r.Download, humanize.BitRate), r.Download},
	}
	switch {
	case r.ThreadsMeasured:
		return append(all, Resource{"threads", describeUse(r.Threads, threads), r.Threads})
	case r.Threads.Limit > 0:
		return append(all, Resource{Name: "threads", Text: "at most " + threads(r.Threads.Limit) + " for each worker"})
	}
	return all
}

func describeUse(u wire.Use, format func(uint64) string) string {
	if u.Limit == 0 {
		return format(u.Used) + ", no limit"
	}
	return format(u.Used) + " of " + format(u.Limit)
}
