package node

import (
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestOutdatedProblem(t *testing.T) {
	const newer = record.LatestLevel + 1
	for name, tc := range map[string]struct {
		own     string
		gateway wire.HelloReply
		says    string
	}{
		"the same release":    {"v1.2.0", wire.HelloReply{Version: "v1.2.0", Supports: record.LatestLevel}, ""},
		"an older gateway":    {"v1.2.0", wire.HelloReply{Version: "v1.1.9"}, ""},
		"a newer release":     {"v1.2.0", wire.HelloReply{Version: "v1.3.0"}, "runs meshctl v1.3.0"},
		"an untagged gateway": {"v1.2.0", wire.HelloReply{Version: "v1.2.1-0.20261201000000-0123456789ab"}, ""},
		"an unknown version":  {"(devel)", wire.HelloReply{Version: "v1.3.0"}, ""},
		"a level to come":     {"(devel)", wire.HelloReply{Supports: newer}, "a release with feature level"},
		"a level in force":    {"(devel)", wire.HelloReply{Supports: newer, Level: newer}, "has moved to"},
	} {
		p := outdatedProblem(tc.own, tc.gateway)
		if (p == nil) != (tc.says == "") || p != nil && !strings.Contains(p.Detail, tc.says) {
			t.Errorf("%s: got %+v, want %q", name, p, tc.says)
		}
	}
}
