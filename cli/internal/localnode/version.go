package localnode

import (
	"cmp"
	_ "embed"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// BuildInfo identifies a build of meshctl.
type BuildInfo struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Modified bool   `json:"modified"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// release and releaseCommit are set by the linker when packages are built.
var release, releaseCommit string

// archivedCommit is the commit in a source tree that git archive has made, such as GitHub's downloads. In any other
// tree it is a placeholder.
//
//go:embed archived-commit.txt
var archivedCommit string

// Version returns the build information that the linker embedded in the binary.
func Version() BuildInfo {
	v := BuildInfo{Version: release, Commit: releaseCommit, Modified: strings.HasSuffix(release, ".modified")}
	if release == "" {
		b, _ := debug.ReadBuildInfo()
		v = versionOf(b, strings.TrimSuffix(reflect.TypeFor[BuildInfo]().PkgPath(), "/cli/internal/localnode"))
	}
	if archived := strings.TrimSpace(archivedCommit); !strings.HasPrefix(archived, "$") {
		v.Commit = archived // A repository around the unpacked tree is another project's.
	}
	v.Go, v.Platform = runtime.Version(), runtime.GOOS+"/"+runtime.GOARCH
	return v
}

// versionOf returns what the go command has recorded about the module with the given path. Only a build in the module's
// own repository has a full commit. Otherwise a pseudo-version, as from go install, ends with the commit's first
// digits.
func versionOf(b *debug.BuildInfo, path string) BuildInfo {
	v := BuildInfo{Version: "(devel)"}
	if b == nil {
		return v
	}
	own := &b.Main
	if i := slices.IndexFunc(b.Deps, func(m *debug.Module) bool { return m.Path == path }); i >= 0 {
		own = cmp.Or(b.Deps[i].Replace, b.Deps[i])
	}
	v.Version = cmp.Or(own.Version, v.Version)
	v.Commit, _ = module.PseudoVersionRev(own.Version) // A tag names no commit.
	if own != &b.Main {
		return v
	}
	for _, s := range b.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}
