package main

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// image returns a container image with only meshctl and glibc, in the format of docker load.
func (b bundle) image() ([]byte, error) {
	content, err := b.system()
	if err != nil {
		return nil, err
	}
	packed, err := b.tar([]tar.Header{{Name: "tmp/", Mode: 0o1777},
		{Name: "data/", Mode: 0o700, Uid: 65532, Gid: 65532}}, append(content, withPrefix("usr", b.files)...))
	if err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(packed)), nil
	})
	if err != nil {
		return nil, err
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: b.target.arch,
		Created: v1.Time{Time: b.time}, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/usr/bin/meshctl"}, Cmd: []string{"node", "run"}, User: "65532:65532",
			WorkingDir: "/data", Volumes: map[string]struct{}{"/data": {}},
			// The library path lists the directories in which container runtimes mount NVIDIA's driver.
			Env: []string{"PATH=/usr/bin", "IDLEMESH_HOME=/data", "NVIDIA_DRIVER_CAPABILITIES=compute,utility",
				"LD_LIBRARY_PATH=/usr/local/nvidia/lib64:/usr/lib/x86_64-linux-gnu:/usr/lib/aarch64-linux-gnu"},
			Labels: map[string]string{
				"org.opencontainers.image.description": summary, "org.opencontainers.image.version": b.version,
				"org.opencontainers.image.revision": b.commit,
			},
		}})
	if err != nil {
		return nil, err
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		return nil, err
	}
	var saved bytes.Buffer
	err = tarball.Write(name.MustParseReference("idlemesh:latest"), image, &saved)
	return saved.Bytes(), err
}

// system returns the glibc libraries that meshctl and NVIDIA's driver load, and an unprivileged user.
func (b bundle) system() ([]file, error) {
	root := filepath.Join(b.compilers, b.target.triple(), "sysroot")
	all, err := readFiles(root, "usr/share/licenses/glibc/*", "")
	if err != nil {
		return nil, err
	}
	loader := map[string]string{"amd64": "ld-linux-x86-64.so.2", "arm64": "../lib/ld-linux-aarch64.so.1"}[b.target.arch]
	for _, lib := range []string{
		loader, "libc.so.6", "libdl.so.2", "libm.so.6", "libpthread.so.0", "libresolv.so.2", "librt.so.1",
		"libnss_dns.so.2", "libnss_files.so.2",
	} {
		data, err := os.ReadFile(filepath.Join(root, "lib64", path.Base(lib)))
		if err != nil {
			return nil, err
		}
		all = append(all, file{path.Join("lib64", lib), 0o755, data})
	}
	return append(all,
		file{"etc/passwd", 0o644, []byte("root:x:0:0::/:\nidlemesh:x:65532:65532::/data:\n")},
		file{"etc/group", 0o644, []byte("root:x:0:\nidlemesh:x:65532:\n")},
		file{"etc/nsswitch.conf", 0o644, []byte("hosts: files dns\n")}), nil
}
