package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

const (
	packSize = 16 << 20  // maximum bytes of small files that are packed into one blob
	lendSize = 256 << 10 // content of at least this many bytes is uploaded in place, without a cached copy
)

// An uploader encrypts content and sends it to the gateway. It uses convergent encryption: a blob's key is derived
// from its content and the tenant's secret, so identical content is stored and sent only once.
type uploader struct {
	c            *Client
	ctx          context.Context
	secret       []byte
	progress     func(what string, done, total int64)
	blobs        []record.Blob
	lent         []record.Ref
	public       bool  // the current input is stored unencrypted
	forceCopy    bool  // copy all content to the cache first, because files changed while being read
	hashOnly     bool  // see Request.hashOnly
	read, listed int64 // input bytes read and input bytes discovered so far

	onHub       map[wire.HubFile]bool // the answers of isPublic
	fromHub     []wire.HubRequest
	askedForHub []record.NodeID // the gateways that have answered those requests
	hubFailed   func(error)
}

func (c *Client) uploader(ctx context.Context, progress func(string, int64, int64)) *uploader {
	if progress == nil {
		progress = func(string, int64, int64) {}
	}
	secret := c.key.Secret("blob")
	return &uploader{c: c, ctx: ctx, secret: secret[:], progress: progress, onHub: map[wire.HubFile]bool{}}
}

// bytes encrypts b and stores it in the local cache.
func (u *uploader) bytes(b []byte) (record.Blob, error) {
	key := u.keyFor(blob.Sum(b))
	var enc bytes.Buffer
	enc.Grow(len(b))
	if _, err := encrypt(key, &enc).Write(b); err != nil {
		return record.Blob{}, err
	}
	ref, err := u.c.blobs.PutBytes(enc.Bytes())
	if err != nil {
		return record.Blob{}, err
	}
	return u.stored(ref, int64(len(b)), key), nil
}

// keyFor returns the key for content with the given hash, or nil if the content is public.
func (u *uploader) keyFor(plain record.Ref) []byte {
	if u.public {
		return nil
	}
	key := blob.ContentKey(u.secret, plain)
	return key[:]
}

func encrypt(key []byte, w io.Writer) io.Writer {
	if key == nil {
		return w
	}
	return blob.Encrypt([32]byte(key), w)
}

func (u *uploader) stored(ref record.Ref, size int64, key []byte) record.Blob {
	b := record.Blob{Ref: ref, Size: uint64(size), Key: key}
	u.blobs = append(u.blobs, b)
	return b
}

func (u *uploader) lends(src blob.Source) bool { return !u.forceCopy && src.Size >= lendSize }

func (u *uploader) lend(src blob.Source) (b record.Blob, err error) {
	if err := u.checkQuota(src.Size); err != nil {
		return b, err
	}
	u.listed = max(u.listed, u.read+src.Size)
	progress := func(n int64) { u.progress("read", u.read+n, u.listed) }
	if u.public {
		b, err = u.c.blobs.LendPlain(u.ctx, src, progress)
	} else {
		b, err = u.c.blobs.Lend(u.ctx, u.secret, src, progress)
	}
	u.blobs, u.lent, u.read = append(u.blobs, b), append(u.lent, b.Ref), u.read+src.Size
	return b, err
}

// slowToHash is the size of a file that takes long enough to hash that the quota is worth asking for first.
const slowToHash = 64 << 20

// checkQuota refuses a large file that could never fit in the account's quota. If the gateway does not state its quota,
// the upload is refused later instead.
func (u *uploader) checkQuota(size int64) error {
	if size < slowToHash || u.hashOnly {
		return nil
	}
	var rep wire.HelloReply
	_ = u.c.picker.Call(u.ctx, u.c.Gateway(), func(ctx context.Context, id record.NodeID) (err error) {
		rep, err = wire.Greet(ctx, u.c.endpoint, id)
		return err
	})
	if rep.Quota == 0 || size <= rep.Quota {
		return nil
	}
	file, quota := humanize.Sizes(uint64(size), uint64(rep.Quota))
	return &wire.Error{Code: wire.Funds, Next: "use a smaller input, or ask the operator to raise node run --quota",
		Text: fmt.Sprintf("a file of %s exceeds the gateway's quota of %s per account", file, quota)}
}

// The file method adds the content from the open callback as a blob, without loading it into memory.
func (u *uploader) file(open func() (io.ReadCloser, error)) (record.Blob, error) {
	if src, ok := fileSource(open); ok && u.lends(src) {
		return u.lend(src)
	}
	sum, size, err := digest(open)
	if err != nil {
		return record.Blob{}, err
	}
	key := u.keyFor(sum)
	r, err := open()
	if err != nil {
		return record.Blob{}, err
	}
	defer r.Close()
	in, out := io.Pipe()
	read := make(chan struct{})
	go func() {
		defer close(read)
		_, err := io.Copy(encrypt(key, out), r)
		out.CloseWithError(err)
	}()
	ref, n, err := u.c.blobs.Put(u.ctx, in)
	in.Close()
	<-read
	if err != nil {
		return record.Blob{}, err
	}
	if n != size {
		return record.Blob{}, blob.ErrChanged
	}
	return u.stored(ref, size, key), nil
}

func digest(open func() (io.ReadCloser, error)) (record.Ref, int64, error) {
	r, err := open()
	if err != nil {
		return record.Ref{}, 0, err
	}
	defer r.Close()
	return blob.SumReader(r)
}

func (u *uploader) single(in Input) (_ record.Input, err error) {
	out := record.Input{Name: in.Name}
	switch {
	case in.Stored != nil:
		out.Blob = in.Stored.Blob
	case in.Source != nil && !u.forceCopy && in.Source.Size >= wire.MinHubBlob:
		out.Blob, err = u.lend(*in.Source)
	case isKey(in.Open):
		err = errKey
	default:
		out.Blob, err = u.file(in.Open)
	}
	return out, err
}

// directory adds an input directory as pack blobs plus a record.Tree that locates each file in them.
func (u *uploader) directory(in Input) (record.Input, error) {
	out := record.Input{Name: in.Name, Dir: true}
	listing, err := in.List()
	if err != nil {
		return out, err
	}
	packs, total := groupIntoPacks(listing.Files)
	u.listed = u.read + total
	var tree record.Tree
	for _, files := range packs {
		b, sizes, err := u.pack(in.Dir, files)
		if err != nil {
			return out, err
		}
		var off uint64
		for i, f := range files {
			tree.Files = append(tree.Files, record.TreeFile{
				Path: f.Path, Pack: uint32(len(out.Packs)), Offset: off, Size: sizes[i],
			})
			off += sizes[i]
		}
		if b.Size > 0 {
			out.Packs = append(out.Packs, b)
		}
	}
	b, err := record.Encode(tree)
	if err == nil {
		out.Blob, err = u.bytes(b)
	}
	return out, err
}

// groupIntoPacks groups a directory's files and sums their sizes. A large file gets its own pack.
func groupIntoPacks(files []File) (packs [][]File, total int64) {
	remaining := int64(-1)
	for _, f := range files {
		if f.Info.Size() > remaining {
			packs, remaining = append(packs, nil), packSize
		}
		packs[len(packs)-1] = append(packs[len(packs)-1], f)
		remaining -= f.Info.Size()
		total += f.Info.Size()
	}
	return packs, total
}

// pack adds files as one blob and returns the size of each file in it.
func (u *uploader) pack(dir fs.FS, files []File) (b record.Blob, sizes []uint64, err error) {
	if files[0].Info.Size() > packSize {
		b, err = u.file(func() (io.ReadCloser, error) { return dir.Open(files[0].Path) })
		return b, []uint64{b.Size}, err
	}
	if src := packSource(dir, files); u.lends(src) {
		for _, f := range files {
			sizes = append(sizes, uint64(f.Info.Size()))
		}
		b, err = u.lend(src)
		return b, sizes, err
	}
	content, sizes, err := readPack(dir, files)
	if err == nil && len(content) > 0 {
		b, err = u.bytes(content)
	}
	return b, sizes, err
}

// collect encrypts a request's module and inputs, and returns the body that refers to them.
func (u *uploader) collect(r Request) (body record.Body, err error) {
	body = r.body()
	if body.Module, err = u.bytes(r.Module); err != nil {
		return body, fmt.Errorf("module: %w", err)
	}
	for _, in := range r.Inputs {
		if in.Source != nil && in.Source.Size >= wire.MinHubBlob {
			u.listed += in.Source.Size
		}
	}
	for _, in := range r.Inputs {
		put := u.directory
		u.public = in.Public
		switch {
		case in.Stored != nil && in.Stored.Files != nil:
			put, u.public = u.storedDirectory, false
		case in.Dir == nil:
			put = u.single
		}
		x, err := put(in)
		if err != nil {
			return body, fmt.Errorf("input %s: %w", in.Name, err)
		}
		body.Inputs = append(body.Inputs, x)
		if !r.NoHub && !u.c.noHub {
			u.noteHubSource(in.Hub, x.Blob)
		}
	}
	return body, nil
}

// finish uploads the blobs to the first of the gateways that is up and has space, and returns that gateway.
func (u *uploader) finish(gateways []record.NodeID) (to record.NodeID, err error) {
	var total int64
	for _, b := range u.blobs {
		total += int64(b.Size)
	}
	err = resume(u.ctx, func(n int64) { u.progress("upload", n, total) }, func(progress func(int64)) error {
		return u.c.picker.Try(u.ctx, gateways, func(ctx context.Context, id record.NodeID) error {
			to = id
			return u.explain(ctx, u.push(ctx, id, progress))
		})
	})
	if errors.Is(err, blob.ErrFull) && len(gateways) > 1 {
		others := slices.DeleteFunc(slices.Clone(gateways), func(id record.NodeID) bool { return id == to })
		if next, errNext := u.finish(others); errNext == nil {
			u.c.prefer(next)
			return next, nil
		}
	}
	if errors.Is(err, blob.ErrDenied) {
		return to, wire.RefuseTenant(u.c.Mesh().Value.Params, "upload data")
	}
	if err != nil {
		return to, u.c.blobError("upload", err)
	}
	return to, nil
}

// explain turns an upload error into Unavailable if another gateway or a later attempt could succeed. A gateway also
// denies an upload when it cannot reach the keepers, so a denial is checked against the ledger.
func (u *uploader) explain(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	if errors.Is(err, blob.ErrDenied) {
		if ok, errLedger := wire.MaySubmit(ctx, u.c.keepers, u.c.Mesh().Value.Params, u.c.ID()); errLedger != nil || ok {
			return &wire.Error{Code: wire.Unavailable, Text: "the gateway could not check the account",
				Next: "meshctl mesh keeper list"}
		}
	}
	if isConnectionError(err) {
		return wire.Refuse(wire.Unavailable, err.Error())
	}
	return err
}

// push uploads the blobs that a gateway does not have yet. If progress is not nil, it receives the number of bytes
// that the gateway has.
func (u *uploader) push(ctx context.Context, to record.NodeID, progress func(int64)) error {
	var skipped int64
	var refs []record.Ref
	for _, b := range u.blobs {
		if u.c.recentlySent(sentBlob{to, b.Ref}) {
			skipped += int64(b.Size)
		} else {
			refs = append(refs, b.Ref)
		}
	}
	if len(refs) == 0 {
		return nil
	}
	u.fetchFromHub(ctx, to)
	err := u.c.blobs.PushAll(ctx, refs, to, func(n int64) {
		if progress != nil {
			progress(skipped + n)
		}
	})
	if err == nil {
		u.c.markSent(to, refs)
	}
	return err
}

// A sentBlob identifies an upload.
type sentBlob struct {
	to  record.NodeID
	ref record.Ref
}

// uploadCacheTTL is how long the client assumes that the gateway still has an uploaded blob. The gateway keeps every
// upload for longer than this.
const uploadCacheTTL = time.Minute

func (c *Client) recentlySent(b sentBlob) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now().Sub(c.sent[b]) < uploadCacheTTL
}

func (c *Client) markSent(to record.NodeID, refs []record.Ref) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	maps.DeleteFunc(c.sent, func(_ sentBlob, at time.Time) bool { return now.Sub(at) >= uploadCacheTTL })
	for _, ref := range refs {
		c.sent[sentBlob{to, ref}] = now
	}
}

// forgetUploads makes the next upload offer every blob again, because a gateway may no longer have some of them.
func (c *Client) forgetUploads() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.sent)
}
