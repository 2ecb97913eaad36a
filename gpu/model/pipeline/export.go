package pipeline

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/imagegen"
	"idlemesh/gpu/model/onnx"
)

// ExportFile describes the graph that the Python function idlemesh.export has written beside it.
const ExportFile = "idlemesh.json"

// exportFormat is the latest version of ExportFile.
const exportFormat = 1

type (
	// An ImageSpec lists the settings that an image model accepts.
	ImageSpec = imagegen.Spec
	// ImageSettings holds the settings that a client has chosen for an image.
	ImageSettings = imagegen.Settings
	// A SettingError refuses one setting of an image.
	SettingError = imagegen.SettingError
)

// An exportDescription is the content of ExportFile.
type exportDescription struct {
	Format    int                   `json:"format"`
	Class     string                `json:"class"`
	Precision string                `json:"precision"`
	Images    *imagegen.Description `json:"images"`
}

// openExport applies the description of a graph that was traced from PyTorch, if it has one.
func (m *Model) openExport(open Opener) error {
	var d exportDescription
	err := open.decode(ExportFile, &d)
	switch {
	case err != nil:
		return err
	case d.Format > exportFormat:
		return fmt.Errorf("%s has the format %d, which needs a later release of meshctl", ExportFile, d.Format)
	case m.graph.IsScripted() != (d.Images != nil):
		return fmt.Errorf("%s is missing or belongs to another graph; export the model again", ExportFile)
	case d.Format == 0:
		return nil
	}
	if err := m.precision.Set(d.Precision); err != nil {
		return fmt.Errorf("%s: %w", ExportFile, err)
	}
	m.Family = fmt.Sprintf("%.60s", d.Class)
	m.Format = m.precision.String()
	if d.Images == nil {
		return nil
	}
	if m.images, err = imagegen.Open(*d.Images, open); err != nil {
		return fmt.Errorf("%s: %w", ExportFile, err)
	}
	m.Task = Images
	m.Image = &m.images.Spec
	return nil
}

// target returns what the model's session computes for. Only images are large enough to need a GPU's commands.
func (m *Model) target(backend string, kernels kernel.Version) onnx.Target {
	t := onnx.Target{Kernels: kernels, Precision: m.precision}
	if m.images != nil {
		t.Backend = backend
	}
	return t
}

// estimateImages returns the most device memory that an image needs on any backend.
func (m *Model) estimateImages() (memory uint64, _ error) {
	for _, backend := range []string{"cpu", "cuda"} {
		e, err := m.graph.NewEstimator(m.target(backend, kernel.LatestVersion))
		if err != nil {
			return 0, err
		}
		for _, q := range m.images.Examples() {
			run, err := m.images.Prepare(q)
			if err != nil {
				return 0, err
			}
			e.Trim()
			for range onnx.ScriptRuns {
				if err := e.Run(run.Inputs...); err != nil {
					return 0, err
				}
			}
		}
		memory = max(memory, e.Total().Memory)
	}
	// Other numbers of steps run other small graphs, and a weight may be loaded while the activations are larger.
	return memory + memory/32, nil
}
