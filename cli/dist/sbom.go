package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// A module is a third-party Go module that is linked into meshctl.
type module struct{ path, version, dir string }

// markdownIt is the JavaScript library that the playground embeds. Build information lists only Go modules.
var markdownIt = module{"markdown-it", "15.2.2", "cli/internal/serving/openai/markdown-it"}

// modulesOf reads the linked modules from a program's build information.
func modulesOf(program string) ([]module, error) {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return nil, err
	}
	root, err := output(nil, "go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	all := []module{{"stdlib", strings.TrimPrefix(info.GoVersion, "go"), string(bytes.TrimSpace(root))}}
	list := []string{"list", "-m", "-f", "{{.Path}} {{.Version}} {{.Dir}}"}
	for _, m := range info.Deps {
		list = append(list, m.Path)
	}
	lines, err := output(nil, "go", list...)
	for line := range strings.Lines(string(lines)) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 3)
		all = append(all, module{f[0], f[1], f[2]})
	}
	return all, err
}

var licenceFile = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying|notice)`)

// licences returns the licence and notice files that must be distributed with the modules.
func licences(modules []module) (all []byte, err error) {
	for _, m := range modules {
		entries, err := os.ReadDir(m.dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.IsDir() || !licenceFile.MatchString(e.Name()) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(m.dir, e.Name()))
			if err != nil {
				return nil, err
			}
			all = fmt.Appendf(all, "== %s %s: %s\n\n%s\n", m.path, m.version, e.Name(), text)
		}
	}
	return all, nil
}

// sbom returns the program's bill of materials in CycloneDX format.
func (b bundle) sbom() ([]byte, error) {
	var parts []cdx.Component
	for _, m := range b.modules {
		purl := "pkg:golang/" + m.path + "@" + url.QueryEscape(m.version)
		parts = append(parts, cdx.Component{
			Type: cdx.ComponentTypeLibrary, BOMRef: purl, PackageURL: purl, Name: m.path, Version: m.version,
		})
	}
	purl := "pkg:npm/" + markdownIt.path + "@" + markdownIt.version
	parts = append(parts, cdx.Component{
		Type: cdx.ComponentTypeLibrary, BOMRef: purl, PackageURL: purl, Name: markdownIt.path, Version: markdownIt.version,
	})
	if b.target.os == "linux" && b.compilers != "" {
		parts = append(parts, cdx.Component{
			Type: cdx.ComponentTypeLibrary, Name: "glibc", Version: glibc, Description: "Only the image contains it.",
		})
	}
	bom := cdx.NewBOM()
	bom.Components = &parts
	bom.Metadata = &cdx.Metadata{Timestamp: b.time.Format(time.RFC3339), Component: &cdx.Component{
		Type: cdx.ComponentTypeApplication, Name: "meshctl", Version: b.version, Description: summary,
		Licenses: &cdx.Licenses{{License: &cdx.License{ID: "Apache-2.0"}}},
		Hashes:   &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(b.program))}},
	}}
	var text bytes.Buffer
	err := cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6)
	return text.Bytes(), err
}
