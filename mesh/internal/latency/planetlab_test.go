package latency_test

import (
	"idlemesh/ledger/record"
)

func idOf(host int) record.NodeID { return record.NodeID{byte(host), byte(host >> 8), 1} }
func hostOf(id record.NodeID) int { return int(id[0]) | int(id[1])<<8 }
