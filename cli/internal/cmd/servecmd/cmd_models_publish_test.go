package servecmd

import (
	"testing"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
)

func TestPublisherIsFoundByItsAccount(t *testing.T) {
	key, account, stranger := record.NodeID{1}, record.NodeID{2}, record.NodeID{3}
	all := make([]catalogue.Published, 2)
	all[0].Entry.Origin = &catalogue.Origin{Publisher: stranger}
	all[1].Entry.Origin = &catalogue.Origin{Publisher: key}
	got := publishedByAccount(all, map[record.NodeID]record.NodeID{key: account, stranger: stranger}, account.Short())
	if len(got) != 1 || got[0].Entry.Origin.Publisher != key {
		t.Errorf("got %+v", got)
	}
}
