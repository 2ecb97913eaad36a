package dashboard

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestProviderPageShowsADelivery(t *testing.T) {
	duties := []wire.Duty{
		{Kind: wire.DutyDelivery, Job: record.Ref{1}, Shard: 2, Devices: []int{0}},
		{Kind: wire.DutySelfTest, Devices: []int{0}},
	}
	now := nowView{Offer: &wire.Offer{State: "free", Slots: 4}, Recomputing: slotsOfDuties(duties, 0)}
	for _, tc := range []struct {
		part string
		view any
		want string
	}{
		{"now", now, "Working"},
		{"now", now, "1 of 4 slots in use"},
		{"running", runningView{Duties: duties}, "recomputing its own task 2 of " + duties[0].Job.JobID()},
		{"running", runningView{Duties: duties}, "self-test"},
		{"deliveries", deliveriesView{Undelivered: "1 task"}, "Undelivered: 1 task"},
	} {
		var page strings.Builder
		if err := New(localnode.User{}, Config{}).templates.ExecuteTemplate(&page, tc.part, tc.view); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(page.String(), tc.want) {
			t.Errorf("the part %q lacks %q:\n%s", tc.part, tc.want, &page)
		}
	}
}
