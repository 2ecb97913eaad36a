package client

import (
	"context"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/wire"
)

// A HubSource says where on Hugging Face an input's content is. A gateway then fetches it from there. The input is
// uploaded if that fails or gives other bytes, so a wrong HubSource costs only time.
type HubSource struct {
	File    wire.HubFile
	Excerpt wire.Excerpt
	// MayBePrivate keeps the file's name from the gateway, unless Config.Hub offers the file without a login.
	MayBePrivate bool
}

// noteHubSource records that a blob can be made from a file on Hugging Face, so that the gateway is asked to fetch it
// before the upload starts.
func (u *uploader) noteHubSource(source *HubSource, b record.Blob) {
	if source == nil || b.Size < wire.MinHubBlob || source.MayBePrivate && !u.isPublic(source.File) {
		return
	}
	i := slices.IndexFunc(u.fromHub, func(q wire.HubRequest) bool {
		return q.File == source.File && len(q.Parts) < wire.MaxHubParts
	})
	if i < 0 {
		i = len(u.fromHub)
		u.fromHub = append(u.fromHub, wire.HubRequest{File: source.File})
	}
	u.fromHub[i].Parts = append(u.fromHub[i].Parts, wire.HubPart{Excerpt: source.Excerpt, Blob: b})
}

// isPublic asks the tenant's own hub, which knows the file's name already, whether anyone may download the file.
func (u *uploader) isPublic(f wire.HubFile) bool {
	isPublic, isKnown := u.onHub[f]
	if isKnown || u.c.hub == "" {
		return isPublic
	}
	err := hub.Client{URL: u.c.hub}.Probe(u.ctx, f)
	if err != nil && u.hubFailed != nil {
		u.hubFailed(fmt.Errorf("uploading the weights in %s of %s, which may be private: %w", f.Path, f.Repository, err))
	}
	u.onHub[f] = err == nil
	return err == nil
}

func sizeOfParts(requests ...wire.HubRequest) (n int64) {
	for _, q := range requests {
		for _, p := range q.Parts {
			n += int64(p.Blob.Size)
		}
	}
	return n
}

// fetchFromHub asks a gateway to download the noted blobs from Hugging Face, which saves uploading them. It asks each
// gateway only once, although an upload is often resumed.
func (u *uploader) fetchFromHub(ctx context.Context, gateway record.NodeID) {
	if slices.Contains(u.askedForHub, gateway) {
		return
	}
	total, end := sizeOfParts(u.fromHub...), int64(0)
	for _, q := range u.fromHub {
		end += sizeOfParts(q)
		var refusal error
		broken := resume(ctx, func(n int64) { u.progress("fetch", n, total) }, func(progress func(int64)) error {
			for p, err := range wire.Stream(ctx, u.c.endpoint, gateway, wire.FetchFromHub, q) {
				if wire.IsUnreachable(err) {
					return err
				}
				if refusal = err; refusal == nil {
					progress(end - min(max(p.Total-p.Done, 0), end))
				}
			}
			return nil
		})
		if broken != nil || ctx.Err() != nil {
			return // The upload reports a gateway that is down.
		}
		if refusal != nil && u.hubFailed != nil {
			u.hubFailed(fmt.Errorf("uploading the weights in %s of %s, which the gateway cannot fetch: %w",
				q.File.Path, q.File.Repository, refusal))
		}
	}
	u.askedForHub = append(u.askedForHub, gateway)
}

// forecastFetch returns how many of the bytes that a request's gateway lacks it expects to get from the hub.
func (u *uploader) forecastFetch(ctx context.Context, r Request) (bytes uint64) {
	ids, err := u.c.gatewaysFor(r.Needs)
	if err != nil {
		return 0
	}
	for _, q := range u.fromHub {
		q.DryRun, q.Parts = true, slices.Clone(q.Parts)
		for i := range q.Parts {
			q.Parts[i].Blob.Key = nil
		}
		for p, err := range wire.StreamAny(ctx, u.c.picker, ids, wire.FetchFromHub, q) {
			if err == nil { // Otherwise the bytes count as an upload.
				bytes += uint64(max(p.Total, 0))
			}
		}
	}
	return bytes
}
