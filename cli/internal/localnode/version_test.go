package localnode

import (
	"runtime/debug"
	"testing"
)

func TestVersionNamesTheCommit(t *testing.T) {
	const path, pseudo = "example.org/idlemesh", "v0.0.0-20261201000000-0123456789ab"
	stamp := []debug.BuildSetting{{Key: "vcs.revision", Value: "fedcba"}, {Key: "vcs.modified", Value: "true"}}
	for name, tc := range map[string]struct {
		build *debug.BuildInfo
		want  BuildInfo
	}{
		"no information": {nil, BuildInfo{Version: "(devel)"}},
		"a clone": {
			&debug.BuildInfo{Main: debug.Module{Path: path, Version: pseudo + "+dirty"}, Settings: stamp},
			BuildInfo{Version: pseudo + "+dirty", Commit: "fedcba", Modified: true},
		},
		"go install of a commit": {
			&debug.BuildInfo{Main: debug.Module{Path: path, Version: pseudo}},
			BuildInfo{Version: pseudo, Commit: "0123456789ab"},
		},
		"go install of a tag": {
			&debug.BuildInfo{Main: debug.Module{Path: path, Version: "v1.2.0"}}, BuildInfo{Version: "v1.2.0"},
		},
		"a dependency of another program": {
			&debug.BuildInfo{Deps: []*debug.Module{{Path: path, Version: pseudo}}, Settings: stamp},
			BuildInfo{Version: pseudo, Commit: "0123456789ab"},
		},
	} {
		if got := versionOf(tc.build, path); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}
