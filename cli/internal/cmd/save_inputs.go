package cmd

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"path"

	"lukechampine.com/blake3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
)

// inputsAmong returns those of some files in a directory that a job has had as inputs, alone or with their directory.
// It goes by their content, because `job result` does not know the paths that were given to `submit`. A job whose body
// has been erased has no inputs.
func inputsAmong(ctx context.Context, cl *client.Client, job record.Job, dir fs.FS, names []string) map[string]bool {
	read := map[string]bool{}
	body, err := cl.Body(ctx, job)
	if err != nil {
		return read
	}
	parents := map[string]bool{}
	for _, name := range names {
		for parent := path.Dir(name); !parents[parent]; parent = path.Dir(parent) {
			parents[parent] = true
		}
	}
	for _, in := range append(body.Inputs, record.Input{Blob: body.Module}) {
		if !in.Dir {
			for _, name := range names {
				read[name] = read[name] || hasSize(dir, name, in.Blob.Size) && isContentOf(in.Blob, dir, name)
			}
			continue
		}
		var encoded bytes.Buffer
		var tree record.Tree
		if cl.Preview(ctx, in.Blob, 0, &encoded, nil) != nil || record.Decode(encoded.Bytes(), &tree) != nil {
			continue
		}
		for parent := range parents {
			for _, name := range filesOfTree(tree, in.Packs, dir, parent) {
				read[name] = true
			}
		}
	}
	return read
}

// filesOfTree returns the paths of an input directory's files if a subdirectory has them all, and otherwise nil.
func filesOfTree(tree record.Tree, packs []record.Blob, dir fs.FS, parent string) (names []string) {
	byPack := map[uint32][]string{}
	for _, f := range tree.Files {
		name := path.Join(parent, f.Path)
		if !hasSize(dir, name, f.Size) {
			return nil
		}
		names = append(names, name)
		byPack[f.Pack] = append(byPack[f.Pack], name)
	}
	for i, pack := range packs {
		if pack.Size > 0 && !isContentOf(pack, dir, byPack[uint32(i)]...) {
			return nil
		}
	}
	return names
}

func hasSize(dir fs.FS, name string, size uint64) bool {
	info, err := fs.Stat(dir, name)
	return err == nil && info.Mode().IsRegular() && uint64(info.Size()) == size
}

// isContentOf reports whether a blob is the concatenation of some files, and is not empty.
func isContentOf(b record.Blob, dir fs.FS, names ...string) bool {
	const keySize = 32
	hash := blake3.New(len(b.Ref), nil)
	var w io.Writer = hash
	if len(b.Key) == keySize {
		w = blob.Encrypt([keySize]byte(b.Key), hash)
	}
	for _, name := range names {
		f, err := dir.Open(name)
		if err != nil {
			return false
		}
		_, err = io.Copy(w, f)
		f.Close()
		if err != nil {
			return false
		}
	}
	return b.Size > 0 && record.Ref(hash.Sum(nil)) == b.Ref
}
