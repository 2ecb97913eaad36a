package classifier

import "idlemesh/gpu/kernel"

// Deprecated: Use [kernel.Device].
type Device = kernel.Device
