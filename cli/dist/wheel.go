package main

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// wheel returns the Python package with the bundle's meshctl and modules, which pip installs as the archives lay them
// out.
func (b bundle) wheel() (file, error) {
	tag, errTag := b.wheelTag()
	metadata, errMetadata := os.ReadFile("cli/python/METADATA")
	files, errSource := pythonSources()
	if err := errors.Join(errTag, errMetadata, errSource); err != nil {
		return file{}, err
	}
	version := strings.ReplaceAll(b.version, "-", ".") // A hyphen would end the version in the file's name.
	data, info := "idlemesh-"+version+".data/", "idlemesh-"+version+".dist-info/"
	for _, f := range b.files {
		switch name := path.Base(f.path); {
		case path.Dir(f.path) == "bin":
			files = append(files, file{data + "scripts/" + name, f.mode, f.data})
		case path.Ext(name) == ".wasm":
			files = append(files, file{data + "data/" + f.path, f.mode, f.data})
		case slices.Contains([]string{"LICENSE", "THIRD-PARTY"}, name):
			files = append(files, file{info + name, f.mode, f.data})
		}
	}
	files = append(files, file{"idlemesh/py.typed", 0o644, nil},
		file{info + "METADATA", 0o644, fmt.Appendf(metadata, "Version: %s\n", version)},
		file{info + "WHEEL", 0o644, []byte("Wheel-Version: 1.0\nGenerator: idlemesh\n" +
			"Root-Is-Purelib: false\nTag: " + tag + "\n")})
	var record []byte
	for _, f := range files {
		sum := sha256.Sum256(f.data)
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", f.path, base64.RawURLEncoding.EncodeToString(sum[:]), len(f.data))
	}
	packed, err := b.zipOf(append(files, file{info + "RECORD", 0o644, fmt.Appendf(record, "%sRECORD,,\n", info)}))
	return file{"idlemesh-" + version + "-" + tag + ".whl", 0o644, packed}, err
}

func (b bundle) wheelTag() (string, error) {
	arch := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[b.target.arch]
	switch b.target.os {
	case "windows":
		return "py3-none-win_" + b.target.arch, nil
	case "darwin": // Go 1.27 needs macOS 13.
		return "py3-none-macosx_13_0_" + strings.Replace(arch, "aarch64", "arm64", 1), nil
	}
	glibc, err := minGlibc(b.program)
	return "py3-none-manylinux_" + strings.Replace(glibc, ".", "_", 1) + "_" + arch, err
}

// pythonSources returns the modules of the package, however deeply they are nested.
func pythonSources() (files []file, err error) {
	root := os.DirFS("cli/python")
	err = fs.WalkDir(root, "idlemesh", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".py" {
			return err
		}
		data, err := fs.ReadFile(root, name)
		files = append(files, file{name, 0o644, data})
		return err
	})
	return files, err
}

// writeWheel builds only this machine's wheel, and prints its name for the build backend in cli/python.
func (r release) writeWheel(dir string, common []file) error {
	b, err := r.bundle(host, common)
	if err != nil {
		return err
	}
	f, err := b.wheel()
	if err != nil {
		return err
	}
	fmt.Println(f.path)
	return f.write(dir)
}
