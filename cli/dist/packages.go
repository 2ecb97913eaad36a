package main

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

func (b bundle) deb() ([]byte, error) {
	content := withPrefix("/usr", b.files)
	places := strings.NewReplacer("zsh/site-functions", "zsh/vendor-completions", "LICENSE", "copyright")
	for i, f := range content {
		content[i].path = places.Replace(f.path)
	}
	return b.linuxPackage(deb.Default, content, "libc6 (>= %s)", "passwd")
}

func (b bundle) rpm() ([]byte, error) {
	return b.linuxPackage(rpm.DefaultRPM, withPrefix("/usr", b.files), "glibc >= %s", "/usr/sbin/useradd")
}

// linuxPackage builds an OS package with the given content and the systemd unit. The libc and useradd parameters give
// the package names of those two dependencies, which differ between distributions.
func (b bundle) linuxPackage(format nfpm.Packager, content []file, libc, useradd string) ([]byte, error) {
	least, err := minGlibc(b.program)
	if err != nil {
		return nil, err
	}
	unit, err := b.meshctl("packaging", "unit")
	if err != nil {
		return nil, err
	}
	info := &nfpm.Info{Name: "idlemesh", Arch: b.target.arch, Platform: "linux", Version: b.version, Section: "net",
		License:     "Apache-2.0",
		Description: summary, Maintainer: cmp.Or(os.Getenv("MAINTAINER"), "Idlemesh"), MTime: b.time,
		DisableGlobbing: true}
	info.Depends, info.RPM.BuildHost = []string{fmt.Sprintf(libc, least), useradd}, "localhost"
	info.Scripts = nfpm.Scripts{
		PostInstall: "cli/dist/scripts/postinstall", PreRemove: "cli/dist/scripts/preremove",
		PostRemove: "cli/dist/scripts/postremove",
	}
	// List these directories explicitly, because rpm would otherwise leave them behind on uninstall.
	for _, dir := range []string{
		"/usr/share/meshctl", "/usr/share/meshctl/cluster", "/usr/share/meshctl/cluster/chart",
		"/usr/share/meshctl/cluster/chart/templates", "/usr/share/doc/idlemesh", "/usr/share/doc/idlemesh/docs",
		"/usr/share/doc/idlemesh/docs/reference", "/usr/share/doc/idlemesh/docs/internals",
	} {
		info.Contents = append(info.Contents, &files.Content{
			Type: files.TypeDir, Destination: dir, FileInfo: &files.ContentFileInfo{Mode: 0o755, MTime: b.time},
		})
	}
	for _, f := range append(content, file{"/usr/lib/systemd/system/idlemesh.service", 0o644, unit}) {
		if err := f.write(b.scratch); err != nil {
			return nil, err
		}
		info.Contents = append(info.Contents,
			&files.Content{Source: filepath.Join(b.scratch, f.path), Destination: f.path,
				FileInfo: &files.ContentFileInfo{Mode: f.mode, MTime: b.time}})
	}
	var packed bytes.Buffer
	err = format.Package(nfpm.WithDefaults(info), &packed)
	return packed.Bytes(), err
}
