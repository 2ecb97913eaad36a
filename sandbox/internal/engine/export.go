package engine

import (
	"context"
	"fmt"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/sandbox"
)

// writeOutputs implements sandbox.Spec.Export for a run that has been restored.
func (r *run) writeOutputs(ctx context.Context, g api.Module) error {
	f := g.ExportedFunction(sandbox.WriteOutputs)
	if f == nil {
		return nil
	}
	if len(f.Definition().ParamTypes()) > 0 {
		return badModule{fmt.Errorf("the module's %s function must take no parameters", sandbox.WriteOutputs)}
	}
	_, err := f.Call(ctx)
	return err
}
