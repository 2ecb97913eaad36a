package marketcmd

import (
	"fmt"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A distanceView is one provider's round trip from the user. A time that is not known is left out.
type distanceView struct {
	Node      record.NodeID `json:"node"`
	Measured  int64         `json:"measured_rtt_us,omitempty"`
	Estimated int64         `json:"estimated_rtt_us,omitempty"`
	Path      string        `json:"path,omitempty"`
	Why       string        `json:"why,omitempty"`
}

func distanceViews(s client.Survey) (list []distanceView) {
	micros := func(d time.Duration) int64 { return (d + time.Microsecond - 1).Microseconds() }
	for _, d := range s.Nodes {
		list = append(list, distanceView{d.Node, micros(d.Measured), micros(d.Estimate), d.Path, d.Why})
	}
	return list
}

func rttText(us int64) string {
	if us == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", float64(us)/1000)
}

var distanceColumns = [...]term.Column[distanceView]{
	term.PartyColumn("node", func(d distanceView) record.NodeID { return d.Node }),
	{Head: "measured", Cell: func(d distanceView) string { return rttText(d.Measured) }},
	{Head: "estimated", Cell: func(d distanceView) string { return rttText(d.Estimated) }},
	{Head: "path", Cell: func(d distanceView) string {
		switch d.Path {
		case "":
			return "not measured: " + d.Why
		case "gateway":
			return "through the gateway: " + d.Why
		}
		return d.Path
	}},
}
