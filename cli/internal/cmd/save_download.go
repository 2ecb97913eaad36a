package cmd

import (
	"context"
	"io"

	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

const (
	// maxDownloadBatch is the most bytes that are downloaded before being saved. The cache could evict a larger batch
	// first.
	maxDownloadBatch = 2 << 30
	// maxSaving is the number of files that are decrypted at once.
	maxSaving = 4
)

// An outputFile is an output or a stream of a task.
type outputFile struct {
	original, name string // the file's name in the task, and on this machine
	blob           record.Blob
	isStream       bool
	err            error // why the file was not saved
}

// A writeFunc saves one of a task's files.
type writeFunc func(name string, fill func(io.Writer) error) error

// download saves files, and sets the error of each that it cannot save.
func (t commands) download(ctx context.Context, cl *client.Client, write writeFunc, files []outputFile) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	var done, total int64
	for _, f := range files {
		total += int64(f.blob.Size)
	}
	for len(files) > 0 {
		blobs, size := firstBatch(files)
		// The error is ignored. Reading each file below still gets those that are available, and reports the others.
		_ = cl.FetchAll(ctx, blobs, func(n int64) { scr.Moved("download", done+n, total) })
		var saving errgroup.Group
		saving.SetLimit(maxSaving)
		for i := range blobs {
			f := &files[i]
			saving.Go(func() error {
				if f.err = context.Cause(ctx); f.err == nil {
					f.err = write(f.name, func(w io.Writer) error { return cl.Read(ctx, f.blob, 0, w, nil) })
				}
				return nil
			})
		}
		_ = saving.Wait()
		files = files[len(blobs):]
		done += int64(size)
	}
}

// firstBatch returns the blobs of the leading files that fit in one download batch, always including the first file.
func firstBatch(files []outputFile) (blobs []record.Blob, size uint64) {
	for _, f := range files {
		if len(blobs) > 0 && size+f.blob.Size > maxDownloadBatch {
			break
		}
		blobs = append(blobs, f.blob)
		size += f.blob.Size
	}
	return blobs, size
}
