package catalogue

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// An Origin identifies the publication that holds a model's files.
type Origin struct {
	Publisher record.NodeID `json:"publisher"`
	Name      string        `json:"name"`
	// Digest is the SHA-256 of the names and sizes of the publication's blobs, so nobody can swap the files unnoticed.
	Digest string `json:"digest"`
	// Footprint is set for a language model, which is published by layers.
	Footprint llm.Footprint `json:"footprint,omitzero"`
}

// String returns the name by which users select the publication.
func (o *Origin) String() string { return o.Publisher.Short() + "/" + o.Name }

func digestOf(blobs []record.Blob) string {
	h := sha256.New()
	for _, b := range blobs { // A gateway does not check a blob that claims to be empty, so its name is not enough.
		h.Write(binary.BigEndian.AppendUint64(b.Ref[:], b.Size))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// A description is the Description of a wire.Publication.
type description struct {
	Entry     Entry         `cbor:"1,keyasint"`
	Footprint llm.Footprint `cbor:"2,keyasint,omitzero"`
	Figures   []DeviceStats `cbor:"3,keyasint,omitempty"`
}

// A Published model is one that any member can serve without having its files.
type Published struct {
	// Entry can be put into a Catalogue.
	Entry Entry
	// Stats holds the figures that the publisher has measured, and the providers that have the model's files.
	Stats Stats
	At    record.Millis // time of publication
}

// Publish signs a model and stores it on every gateway, together with figures that the publisher has measured. It
// leaves out the draft model, the paths of the files, and any part of the name before a slash, where the publisher
// goes. If some gateways have the model, it is returned even with an error.
func (e Entry) Publish(
	ctx context.Context, cl *client.Client, figures []DeviceStats, progress Progress,
) (*Published, error) {
	switch {
	case e.Origin != nil:
		return nil, fmt.Errorf("%s is already published as %v", e.Name, e.Origin)
	case e.Adapter != nil:
		return nil, errors.New("an adapter is never public; publish the base model")
	}
	e.Name, e.Engine.Draft, e.Public, e.Source = path.Base(e.Name), nil, true, ""
	d := description{Figures: figures}
	inputs, err := e.Inputs(ctx)
	if err == nil && e.Pipeline == nil {
		var l *Layered
		if l, err = e.ByLayers(ctx, nil); err == nil {
			inputs, d.Footprint, e.Memory = l.Inputs(l.Whole()), l.Footprint, l.Memory(l.Whole())
		}
	}
	if err != nil {
		return nil, err
	}
	e.Files = slices.Clone(e.Files)
	for i := range e.Files {
		e.Files[i].Path, e.Files[i].Modified = "", 0
		e.Files[i].Hub = wire.HubFile{} // Earlier releases would reject the field.
	}
	d.Entry = e
	p := wire.Publication{Name: e.Name, Licence: e.Licence}
	if p.Description, err = record.Encode(d); err != nil {
		return nil, err
	}
	signed, failed := cl.Publish(ctx, p, inputs, progress)
	if signed.Value.Name == "" {
		return nil, failed
	}
	published, err := openListing(wire.Listing{Model: signed})
	return &published, errors.Join(failed, err)
}

// ListPublished returns the mesh's published models. It calls skipped for each one that this release cannot serve.
func ListPublished(ctx context.Context, cl *client.Client, skipped func(error)) (all []Published, err error) {
	listings, err := cl.Publications(ctx)
	for _, l := range listings {
		if p, err := openListing(l.Listing); err != nil {
			skipped(fmt.Errorf("published model %s/%.100q: %w", l.Model.By().Short(), l.Model.Value.Name, err))
		} else {
			all = append(all, p)
		}
	}
	return all, err
}

// Select returns the models that match NAME, or PUBLISHER/NAME with the start of a publisher's ID.
func Select(all []Published, name string) []Published {
	publisher, name, qualified := strings.Cut(name, "/")
	if !qualified {
		publisher, name = "", publisher
	}
	return slices.DeleteFunc(slices.Clone(all), func(p Published) bool {
		o := p.Entry.Origin
		return o.Name != name || !strings.HasPrefix(o.Publisher.String(), publisher)
	})
}

// openListing validates what a stranger has published. The model's files are parsed only in the sandbox.
func openListing(l wire.Listing) (p Published, err error) {
	var d description
	model := l.Model.Value
	if err := record.Decode(model.Description, &d); err != nil {
		return p, errors.New("its description is invalid, or from a newer release")
	}
	e := d.Entry
	e.Name, e.Licence, e.Added, e.Public = model.Name, model.Licence, record.At(time.Now()), true
	e.Origin = &Origin{Publisher: l.Model.By(), Name: model.Name, Digest: digestOf(model.Blobs), Footprint: d.Footprint}
	if err := errors.Join(CheckName(e.Name), e.checkPublished(len(model.Blobs)), checkFigures(d.Figures)); err != nil {
		return p, err
	}
	if !e.HasTokenRate() {
		d.Figures = nil
	}
	for i := range d.Figures { // A publisher's figures are claims, and must not pass for those of the ledger.
		d.Figures[i].Benchmark, d.Figures[i].Entry = true, 0
	}
	p = Published{e, Stats{Figures: append([]DeviceStats{}, d.Figures...), Warm: []Placement{}}, model.At}
	var size uint64
	for _, b := range model.Blobs {
		size += b.Size
	}
	for _, w := range l.Warm {
		share := min(float64(w.Bytes)/float64(max(size, 1)), 1)
		p.Stats.Warm = append(p.Stats.Warm, Placement{Node: w.Node, Device: w.Device, Cached: share})
	}
	return p, nil
}

// maxLabel limits the texts of a publication that tables show, in bytes.
const maxLabel = 256

// checkFigures rejects figures that would spoil a listing of all models. JSON cannot represent NaN or an infinity.
func checkFigures(figures []DeviceStats) error {
	const maxFigures = 64
	if len(figures) > maxFigures || slices.ContainsFunc(figures, func(f DeviceStats) bool {
		return len(f.Device) > maxLabel || !(min(f.Tokens, f.PerSecond, f.PerMillion) >= 0) ||
			math.IsInf(max(f.Tokens, f.PerSecond, f.PerMillion), 1)
	}) {
		return errors.New("its figures are out of range")
	}
	return nil
}

// checkPublished rejects an entry that could make its user read a local file, or exceed the limits of models add.
func (e *Entry) checkPublished(blobs int) error {
	const maxMemory = 1 << 46
	f, kv := e.Origin.Footprint, e.Engine.KV
	switch {
	case e.Adapter != nil || e.Engine.Draft != nil || e.Source != "" || len(e.Files) == 0 ||
		slices.ContainsFunc(e.Files, func(f File) bool { return f.Path != "" || f.Size < 0 }):
		return errors.New("it refers to local files")
	case strings.Contains(e.Name, "/"):
		return errors.New("its name could be taken for that of another publisher's model")
	case len(e.Hash) != 2*sha256.Size || strings.Trim(e.Hash, "0123456789abcdef") != "":
		return errors.New("its hash is invalid")
	case e.Batch < 1 || e.Batch > 64 || min(e.Context, e.Cache) < 0 || max(e.Context, e.Cache) > MaxContext ||
		slices.Max(append([]uint64{e.Memory, f.Head, f.Stage}, f.Layers...)) > maxMemory:
		return errors.New("its limits are out of range")
	case max(len(e.Family), len(e.Quantisation), len(e.Task())) > maxLabel:
		return errors.New("its family, type or task is too long")
	case kv.Set(kv.String()) != nil || kv != e.Engine.KV:
		return errors.New("its KV cache type is unknown")
	case len(e.storedNames()) != blobs || e.Pipeline == nil && len(f.Layers) == 0:
		return errors.New("it does not have one blob for each file")
	}
	return nil
}

// storedNames returns the names of a published model's inputs, in the order of its blobs.
func (e *Entry) storedNames() (names []string) {
	if e.Pipeline == nil {
		return e.Origin.Footprint.Whole().Paths(modelInput)
	}
	for i := range e.Files {
		names = append(names, llm.PartPath(modelInput, i))
	}
	return names
}

func (e *Entry) storedInputs(ctx context.Context, cl *client.Client) (inputs []client.Input, err error) {
	all, err := cl.Publications(ctx)
	if err != nil {
		return nil, err
	}
	// Another name or publisher will do, because the digest identifies the files. Each copy adds its gateways, so that
	// a stranger's copy on one gateway cannot hide the others.
	var blobs []record.Blob
	var gateways []record.NodeID
	for _, p := range all {
		if digestOf(p.Model.Value.Blobs) != e.Origin.Digest {
			continue
		}
		blobs = p.Model.Value.Blobs
		for _, id := range p.Gateways {
			if !slices.Contains(gateways, id) {
				gateways = append(gateways, id)
			}
		}
	}
	if blobs == nil {
		return nil,
			fmt.Errorf("the files of %v are no longer published; see meshctl models ls, and run models use again",
				e.Origin)
	}
	for j, name := range e.storedNames() {
		stored := &client.Stored{Blob: blobs[j], Gateways: gateways}
		inputs = append(inputs, client.Input{Name: name, Public: true, Stored: stored})
	}
	return inputs, nil
}
