package cmd

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func durableJob() wire.JobInfo {
	terms := record.Job{Shards: 1, Retention: 1000, Expires: 1e6, Needs: record.Needs{Features: record.FeatureDurable}}
	return wire.JobInfo{Name: "tally", Terms: terms}
}

func TestBillCoversAllLeasesOfAServiceThatEndedInItsSleep(t *testing.T) {
	o := outcome{info: durableJob(), tasks: []taskOutcome{{}}, inTeam: true}
	for lease := range 240 {
		var receipt record.Receipt
		receipt.Device.Model = "cpu"
		receipt.Usage = record.Usage{Wall: 15_000, Work: 1000}
		o.service = addLease(o.service, record.Signed[record.Receipt]{Value: receipt}, record.Amount(lease/200))
	}
	if got := o.billText(record.ExchangeTerms{}); !strings.HasPrefix(got, "tally ran 1 h") {
		t.Errorf("the bill is %q", got)
	}
	if total := o.serviceTotal(); len(o.service) != 2 || total.work != 240_000 {
		t.Errorf("%d runs have the total %+v", len(o.service), total)
	}
}

func TestStatesOfADurableService(t *testing.T) {
	for want, change := range map[string]func(*wire.JobInfo){
		"asleep":  func(*wire.JobInfo) {},
		"waiting": func(i *wire.JobInfo) { i.Waiting = 1 },
		"expired": func(i *wire.JobInfo) { i.Ended, i.Reason = 2000, record.Expired },
		"refused": func(i *wire.JobInfo) { i.Ended, i.Reason = 1, record.Expired },
		"failed": func(i *wire.JobInfo) {
			i.Ended, i.Reason, i.Err = 1, record.ByTenant, wire.Refuse(wire.Unverified, "rejected")
		},
	} {
		info := durableJob()
		change(&info)
		if got := term.JobState(info); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
