package meshtest

import "idlemesh/mesh/client"

// Deprecated: Use [Mesh.FundedClient].
func (m *Mesh) Rich() *client.Client { return m.FundedClient() }
