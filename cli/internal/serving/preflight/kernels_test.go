package preflight

import (
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/finetune"
	"idlemesh/mesh/client"
)

func TestCheckKernelsRefusesOnlyInt8BelowVersion7(t *testing.T) {
	for _, tc := range []struct {
		module, args string
		version      kernel.Version
		refused      bool
	}{
		{finetune.Signature, "--precision int8", 6, true}, {finetune.Signature, "-precision int8", 7, false},
		{finetune.Signature, "-precision float32", 5, false}, {"another module", "-precision int8", 5, false},
	} {
		var r client.Request
		r.Module, r.Args = []byte(tc.module), strings.Fields(tc.args)
		err := CheckKernels(&r, func() (kernel.Version, error) { return tc.version, nil })
		if (err != nil) != tc.refused || err != nil && !strings.Contains(err.Error(), "feature level 7") {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}
